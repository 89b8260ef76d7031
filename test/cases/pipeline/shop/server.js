// Answers with its version, its variables and its data. /slow keeps a request in flight without needing a core.
const { readFileSync } = require("node:fs");
const { createServer } = require("node:http");
const { Pool } = require("./vendor/node_modules/pg");

const version = readFileSync("version", "utf8").trim();
const pool = new Pool({ max: 2 });
let startMilliseconds;

createServer(async (request, response) => {
  if (request.url === "/start-time") return response.end(String(startMilliseconds));
  if (request.url === "/slow") return setTimeout(() => response.end("slow\n"), 1000);

  const { rows } = await pool.query("SELECT (SELECT count(*) FROM migrations) AS runs, max(email) AS email FROM customers");
  const { KEY, THEME } = process.env;
  response.end(`${version} migrations=${rows[0].runs} customer=${rows[0].email} key=${KEY} theme=${THEME}\n`);
}).listen(process.env.PORT, () => (startMilliseconds = performance.now()));
