const mode = require("fs").readFileSync("../mode", "utf8").trim()
const text = `${mode} ${require("is-number")(5)} ${process.version}\n`
require("http").createServer((_, response) => response.end(text)).listen(process.env.PORT)
