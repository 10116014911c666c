"""Three mail servers: with TLS, with STARTTLS, and without encryption.

Arguments: a directory with cert.pem and key.pem, and the three ports. The first two servers require
the login me or me@example.com, with "pass word". Each mail is appended to mail.jsonl in the
directory, and any login creates the file login.
"""
import email
import email.policy
import json
import signal
import ssl
import sys

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

directory, *ports = sys.argv[1:]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(f"{directory}/cert.pem", f"{directory}/key.pem")


def authenticate(_server, _session, _envelope, _mechanism, login):
    open(f"{directory}/login", "a", encoding="utf-8").close()
    is_known = login.login in (b"me", b"me@example.com")
    return AuthResult(success=is_known and login.password == b"pass word", handled=False)


class Handler:
    async def handle_EHLO(self, _server, session, _envelope, hostname, responses):
        # As smtp-relay.gmail.com does.
        if hostname in ("[127.0.0.1]", "localhost"):
            return ["421 4.7.0 Try again later, closing connection. (EHLO)"]
        session.host_name = hostname
        return responses

    async def handle_DATA(self, _server, _session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        record = {"from": envelope.mail_from, "to": envelope.rcpt_tos, "subject": mail["subject"],
                  "text": mail.get_content()}
        with open(f"{directory}/mail.jsonl", "a", encoding="utf-8") as file:
            print(json.dumps(record), file=file)
        return "250 OK"


login = {"authenticator": authenticate, "auth_required": True}
settings = [
    # aiosmtpd counts only STARTTLS as encryption.
    {"ssl_context": context, "auth_require_tls": False, **login},
    {"tls_context": context, "require_starttls": True, **login},
    {},
]
for port, options in zip(ports, settings):
    Controller(Handler(), hostname="127.0.0.1", port=int(port), server_hostname="localhost",
               ready_timeout=60, **options).start()
open(f"{directory}/mail.jsonl", "a", encoding="utf-8").close()
signal.pause()
