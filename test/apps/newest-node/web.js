const { execSync } = require("node:child_process");
const { createServer } = require("node:http");

// Node.js has time zones of its own, so the stack's are tried with another program.
const zone = execSync("TZ=Asia/Calcutta date +%Z");
const major = process.versions.node.split(".")[0];

createServer((request, response) => response.end(`Node.js ${major} in ${zone}`)).listen(process.env.PORT);
