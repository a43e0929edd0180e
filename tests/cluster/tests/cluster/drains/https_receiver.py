"""An HTTPS server that appends the body of each POST to the file that its path names, before it responds.

Usage: https_receiver.py ADDRESS PORT, in a directory with cert.pem and key.pem.
"""

import http.server
import os
import ssl
import sys


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            return
        # An earlier process may have been killed in the middle of a line.
        with open(os.path.basename(self.path), "ab", buffering=0) as file:
            file.write(b"\n" + body + b"\n")
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("cert.pem", "key.pem")
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
