"""Requests an app's home page while ten visitors at 50 kB/s upload a form, and then while ten download a large file."""

import argparse
import http.client
import socket
import ssl
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

VISITORS = 10
# This is less than the 30 s after which gunicorn kills a blocked worker and serves the next visitor.
TIMEOUT = 25
# A slow visitor transfers one chunk per interval, and the rest when it is released.
CHUNK = 5000
INTERVAL = 0.1
# Flask accepts forms of up to 500 kB.
FORM_SIZE = 450_000
SAMPLES = 41


class Visitors:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.started = threading.Semaphore(0)
        self.released = threading.Event()
        # The certificate is self-signed.
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        self.tls.verify_mode = ssl.CERT_NONE

    def connect(self) -> http.client.HTTPConnection:
        connection = http.client.HTTPSConnection(self.options.domain, context=self.tls)
        plain = socket.create_connection((self.options.router, 443), TIMEOUT)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sock = self.tls.wrap_socket(plain, server_hostname=self.options.domain)
        return connection

    def upload(self, connection: http.client.HTTPConnection) -> None:
        body = b"padding=".ljust(FORM_SIZE, b"a") + f"&{self.options.fields}".encode()
        headers = {
            "Content-Type": "application/x-www-form-urlencoded",
            "Content-Length": str(len(body)),
            "Origin": f"https://{self.options.domain}",
            "Cookie": self.options.cookie,
        }
        connection.request("POST", self.options.form or self.options.home, body[:CHUNK], headers)
        self.started.release()

        sent = CHUNK
        try:
            while sent < FORM_SIZE and not self.released.wait(INTERVAL):
                connection.send(body[sent : sent + CHUNK])
                sent += CHUNK
            self.released.wait()
            connection.send(body[sent:])
        except OSError:
            if self.options.form:
                raise
        # An app without a form may reject the request and close the connection before it has read the body.
        if self.options.form:
            response = connection.getresponse()
            if response.status != 200 or b"Ada" not in response.read():
                sys.exit(f"a slow upload has status {response.status}, or has lost its last field")

    def download(self, connection: http.client.HTTPConnection) -> None:
        connection.request("GET", self.options.file)
        response = connection.getresponse()
        self.started.release()
        if response.status != 200:
            sys.exit(f"{self.options.file} has status {response.status}")

        size = 0
        while not self.released.wait(INTERVAL):
            size += len(response.read(CHUNK))
        if size + len(response.read()) != self.options.size:
            sys.exit("a slow download is incomplete")

    @contextmanager
    def in_progress(self, transfer: Callable[[http.client.HTTPConnection], None]) -> Iterator[None]:
        """Starts the slow visitors. None of them finishes before the block does."""

        def visit() -> None:
            with closing(self.connect()) as connection:
                transfer(connection)

        self.released.clear()
        with ThreadPoolExecutor(VISITORS) as pool:
            visits = [pool.submit(visit) for _ in range(VISITORS)]
            try:
                for count in range(VISITORS):
                    if not self.started.acquire(timeout=TIMEOUT):
                        sys.exit(f"only {count} of {VISITORS} slow {transfer.__name__}s have started")
                yield
            except OSError as error:
                sys.exit(f"{self.options.home} is not served beside slow {transfer.__name__}s: {error}")
            finally:
                self.released.set()

        try:
            for finished in visits:
                finished.result()
        except (OSError, http.client.HTTPException) as error:
            sys.exit(f"a slow {transfer.__name__} has failed: {error!r}")

    def request_home_page(self) -> float:
        """Returns the milliseconds from the request to the end of the response."""
        with closing(self.connect()) as connection:
            start = time.perf_counter()
            connection.request("GET", self.options.home, headers={"Accept": "text/html,*/*"})
            response = connection.getresponse()
            response.read()
            if response.status != 200:
                sys.exit(f"{self.options.home} has status {response.status}")
            return (time.perf_counter() - start) * 1000

    def check(self) -> None:
        for transfer in (self.upload, self.download):
            with self.in_progress(transfer):
                self.request_home_page()

    def sample(self) -> str:
        times = []
        for _ in range(SAMPLES):
            time.sleep(INTERVAL / 2)
            times.append(self.request_home_page())
        return f"{statistics.median(times):.1f} ({max(times):.0f})"

    def measure(self) -> None:
        # The first round warms the app up.
        self.sample()
        results = [f"idle {self.sample()}"]
        for transfer in (self.upload, self.download):
            with self.in_progress(transfer):
                results.append(f"beside {transfer.__name__}s {self.sample()}")
        print("median (maximum) in ms:", ", ".join(results))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--router", required=True, help="the router's address")
    parser.add_argument("--domain", required=True)
    parser.add_argument("--home", required=True, help="the path that the fast visitor requests")
    parser.add_argument("--file", required=True, help="the path of the large file")
    parser.add_argument("--size", required=True, type=int, help="its size in bytes")
    parser.add_argument("--form", help="a path that reads a form, and responds with the name in it")
    parser.add_argument("--fields", default="name=Ada", help="the end of the form")
    parser.add_argument("--cookie", default="visitor=slow")
    parser.add_argument("--measure", action="store_true", help="print the home page's response times")
    options = parser.parse_args()
    if options.measure:
        Visitors(options).measure()
    else:
        Visitors(options).check()


if __name__ == "__main__":
    main()
