# Serves S3, the same buckets through the Google Cloud Storage API, and a fake metadata service, each on a free port,
# until stdin closes. argv[1] is the directory of the packages. The first line of output has the ports and the key of a
# service account.
#
# The APIs differ in names of headers and in how requests are signed. Google's signatures are checked here: moto
# checks none.
import base64
import hashlib
import json
import os
import sys
import time
from datetime import datetime, timezone
from threading import Thread
from urllib.parse import parse_qsl, quote, urlsplit

sys.path.insert(0, sys.argv[1])
from cryptography.exceptions import InvalidSignature  # noqa: E402
from cryptography.hazmat.primitives import hashes, serialization  # noqa: E402
from cryptography.hazmat.primitives.asymmetric import padding, rsa  # noqa: E402
from moto.server import create_backend_app  # noqa: E402
from werkzeug.serving import make_server  # noqa: E402

KEY = rsa.generate_private_key(65537, 2048)
PEM = KEY.private_bytes(
    serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
)


def signed(signature, text):
    try:
        KEY.public_key().verify(signature, text.encode(), padding.PKCS1v15(), hashes.SHA256())
        return True
    except InvalidSignature:
        return False


def unpadded(text):
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


# The credentials that the fake metadata service issues.
TOKEN = "machine-token"
ROLE = {"AccessKeyId": "machine-id", "SecretAccessKey": "s", "Token": "t", "Expiration": "2099-01-01T00:00:00Z"}


def metadata(environ, start):
    """Fakes the metadata services of Amazon and Google. Each requires its own header."""
    method, path = environ["REQUEST_METHOD"], environ["PATH_INFO"]
    role = "/latest/meta-data/iam/security-credentials/"
    amazon = environ.get("HTTP_X_AWS_EC2_METADATA_TOKEN") == "session"
    google = environ.get("HTTP_METADATA_FLAVOR") == "Google"
    answers = {
        ("PUT", "/latest/api/token", True): "session",
        ("GET", role, amazon): "blobs",
        ("GET", role + "blobs", amazon): json.dumps(ROLE),
        ("GET", "/computeMetadata/v1/instance/service-accounts/default/token", google): json.dumps(
            {"access_token": TOKEN, "expires_in": 3600, "token_type": "Bearer"}
        ),
    }
    answer = answers.get((method, path, True))
    start("200 OK" if answer else "404 Not Found", [("Content-Type", "text/plain")])
    return [(answer or "").encode()]


def token_holds(header):
    """A token that the account has signed itself, or one of the machine."""
    kind, _, token = header.partition(" ")
    if (kind, token) == ("Bearer", TOKEN):
        return True
    content, _, signature = token.rpartition(".")
    if kind != "Bearer" or not signed(unpadded(signature), content):
        return False
    return json.loads(unpadded(content.split(".")[1]))["exp"] > time.time()


def address_holds(method, address):
    """https://cloud.google.com/storage/docs/authentication/signatures"""
    query = dict(parse_qsl(address.query))
    signature = bytes.fromhex(query.pop("X-Goog-Signature"))
    pairs = sorted((quote(name, safe="~"), quote(value, safe="~")) for name, value in query.items())
    text = "&".join(f"{name}={value}" for name, value in pairs)
    request = f"{method}\n{address.path}\n{text}\nhost:storage.googleapis.com\n\nhost\nUNSIGNED-PAYLOAD"
    date, scope = query["X-Goog-Date"], query["X-Goog-Credential"].split("/", 1)[1]
    digest = hashlib.sha256(request.encode()).hexdigest()
    begin = datetime.strptime(date, "%Y%m%dT%H%M%SZ").replace(tzinfo=timezone.utc).timestamp()
    valid = begin - 1 <= time.time() < begin + int(query["X-Goog-Expires"])
    return valid and signed(signature, f"GOOG4-RSA-SHA256\n{date}\n{scope}\n{digest}")


class Google:
    def __init__(self, s3):
        self.s3 = s3

    def __call__(self, environ, start):
        address = urlsplit(environ["REQUEST_URI"])
        if "X-Goog-Signature=" in address.query:
            holds = address_holds(environ["REQUEST_METHOD"], address)
            environ["QUERY_STRING"] = ""
        else:
            holds = token_holds(environ.get("HTTP_AUTHORIZATION", ""))
        if not holds:
            start("403 Forbidden", [("Content-Type", "application/xml")])
            return [b"<Error><Code>AccessDenied</Code></Error>"]
        # Clients may encode the hyphens in a bucket's name. Google decodes the name, and moto does not.
        environ["RAW_URI"] = environ["REQUEST_URI"] = environ["REQUEST_URI"].replace("%2D", "-")
        # moto requires this header, although it does not verify it.
        environ["HTTP_AUTHORIZATION"] = "AWS4-HMAC-SHA256 Credential=id/20260101/us-east-1/s3/aws4_request"
        for name in [name for name in environ if name.startswith("HTTP_X_GOOG_")]:
            environ[name.replace("GOOG", "AMZ")] = environ.pop(name)
        return self.s3(environ, start)


def serve(app):
    server = make_server("127.0.0.1", 0, app, threaded=True)
    Thread(target=server.serve_forever, daemon=True).start()
    return server.server_address[1]


# moto's dispatcher would list hundreds of its own folders for each request, only to choose this application.
s3 = create_backend_app("s3")
account = {"private_key": PEM.decode(), "private_key_id": "1", "client_email": "blobs@example.com"}
ports = {"s3": serve(s3), "gcs": serve(Google(s3)), "metadata": serve(metadata)}
print(json.dumps({**ports, "key": account}), flush=True)
sys.stdin.buffer.read()
os._exit(0)
