from flask import Flask

app = Flask(__name__)


@app.get("/")
def home():
    return "Hello from a pyproject.toml\n"
