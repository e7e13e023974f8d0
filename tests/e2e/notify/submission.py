"""A mail submission server on aiosmtpd, which stores mails in a Maildir and logs each command.

    submission.py PORT MAILDIR TLS CERT KEY LOGIN MECHANISM

TLS is `starttls`, `implicit` or `off`. LOGIN is `USER:PASSWORD`, or empty if none is required."""

import asyncio
import logging
import ssl
import sys

from aiosmtpd.handlers import Mailbox
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session


async def main(port: str, maildir: str, tls: str, cert: str, key: str, login: str, mechanism: str) -> None:
    logging.basicConfig(level=logging.INFO)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    mailbox = Mailbox(maildir)

    def authenticate(server: SMTP, session: Session, envelope: Envelope, used: str, data: LoginPassword) -> AuthResult:
        return AuthResult(success=b":".join(data) == login.encode(), handled=False)

    def connection() -> SMTP:
        starttls = tls == "starttls"
        # With `off` it offers AUTH in plain text, as after an attacker has removed STARTTLS.
        return SMTP(
            mailbox,
            hostname="localhost",
            tls_context=context if starttls else None,
            require_starttls=starttls,
            authenticator=authenticate,
            auth_required=bool(login),
            auth_require_tls=starttls,
            auth_exclude_mechanism={"PLAIN", "LOGIN"} - {mechanism},
        )

    server = await asyncio.get_running_loop().create_server(
        connection, "127.0.0.1", int(port), ssl=context if tls == "implicit" else None
    )
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
