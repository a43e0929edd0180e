"""Mail servers for tests: prints their ports as JSON, then each email. Arguments: certificate file, key file."""

import asyncio
import email
import email.policy
import json
import logging
import ssl
import sys

from aiosmtpd.smtp import SMTP, AuthResult


class Handler:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("nobody@"):
            return "550 5.1.1 private text"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.strict)
        headers = {name: str(value) for name, value in message.items()}
        print(json.dumps({"to": envelope.rcpt_tos, "headers": headers, "body": message.get_content()}), flush=True)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    return AuthResult(success=(data.login, data.password) == (b"me@a.test", b"p/w"), handled=False)


async def main():
    # The tests cause failed handshakes and logins.
    logging.disable()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(sys.argv[1], sys.argv[2])

    async def listen(implicit_tls, **options):
        def session():
            return SMTP(Handler(), hostname="test", **options)

        server = await asyncio.get_running_loop().create_server(session, "127.0.0.1", 0, ssl=implicit_tls)
        return server.sockets[0].getsockname()[1]

    auth = {"authenticator": authenticate, "auth_required": True}
    ports = {
        "starttls": await listen(None, tls_context=tls, require_starttls=True, **auth),
        "tls": await listen(tls, auth_require_tls=False, auth_exclude_mechanism=["PLAIN"], **auth),
        "plain": await listen(None),
    }
    print(json.dumps(ports), flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
