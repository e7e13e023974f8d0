//! Compresses the manual and the status page, and compiles the commit guard. The binary contains all three.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

use miniz_oxide::deflate::compress_to_vec;

const MANUAL: &str = "src/manual";
const PAGE: &str = "src/api/http/page.html";
const COMMIT_GUARD: &str = "src/crates/commit-guard/src";

fn main() -> io::Result<()> {
    for input in [MANUAL, PAGE, COMMIT_GUARD] {
        println!("cargo::rerun-if-changed={input}");
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    for entry in fs::read_dir(MANUAL)? {
        let path = entry?.path();
        if let Some(name) = path
            .file_stem()
            .filter(|_| path.extension() == Some("md".as_ref()))
        {
            let deflated = compress_to_vec(&fs::read(&path)?, 10);
            fs::write(out.join(name).with_extension("deflated"), deflated)?;
        }
    }
    let deflated = compress_to_vec(&fs::read(PAGE)?, 10);
    fs::write(out.join("page.html.deflated"), deflated)?;
    compile_commit_guard(&out.join("commit-guard.so"))
}

/// Writes the shared object for the target's processor, or an empty file if the guard does not support that.
/// Cargo cannot make one crate's shared object the input of another.
fn compile_commit_guard(file: &Path) -> io::Result<()> {
    let variable = |name| env::var_os(name).unwrap_or_default();
    let processor = variable("CARGO_CFG_TARGET_ARCH");
    if processor != "x86_64" && processor != "aarch64" {
        return fs::write(file, "");
    }
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.args([
        "--crate-name=commit_guard",
        "--crate-type=cdylib",
        "--edition=2024",
    ]);
    rustc.args(["-Copt-level=2", "-Clto", "-Cpanic=abort", "-Cstrip=symbols"]);
    // The object names no C library, and so uses the server's, even if the witness links musl statically.
    rustc.args(["-Ctarget-feature=-crt-static", "-Clink-arg=-nostdlib"]);
    if let Some(linker) = env::var_os("RUSTC_LINKER") {
        rustc.arg(OsString::from_iter(["-Clinker=".into(), linker]));
    }
    rustc.arg("--target").arg(variable("TARGET"));
    rustc
        .arg("-o")
        .arg(file)
        .arg(format!("{COMMIT_GUARD}/lib.rs"));
    if rustc.status()?.success() {
        Ok(())
    } else {
        Err(io::Error::other("cannot compile the commit guard"))
    }
}
