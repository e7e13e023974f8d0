// The writer of application.py with a pool of node-postgres and autocommit.
// Arguments: NAME JOURNAL URL_FILE PAUSE_S OPTIONS INSERT.
"use strict";

const fs = require("node:fs");
const { setTimeout: pause } = require("node:timers/promises");
const { Pool } = require("pg");

const [name, journal, urlFile, pauseS, options, insert] = process.argv.slice(2);

/**
 * Returns the time of clock.py.
 * @returns {number}
 */
const now = () => Number(process.hrtime.bigint()) / 1e9 + Number(process.env.TESTS_CLOCK_AHEAD_S);

/**
 * Commits one row after the other.
 * @param {Pool} pool
 * @returns {Promise<never>}
 */
async function write(pool) {
  // The clock keeps the ids unique across restarts.
  for (let id = Math.floor(now() * 1000); ; id++) {
    const began = now();
    try {
      const { rows } = await pool.query({ text: insert, values: [name, id], rowMode: "array" });
      fs.appendFileSync(journal, `${began.toFixed(4)} ${now().toFixed(4)} ${id} ${rows[0].join(" ")}\n`);
    } catch (error) {
      console.log(now().toFixed(3), error.message);
    }
    await pause(1000 * Number(pauseS));
  }
}

const pool = new Pool({ connectionString: fs.readFileSync(urlFile, "utf8"), ...JSON.parse(options) });
pool.on("error", error => console.log(now().toFixed(3), error.message));
write(pool);
