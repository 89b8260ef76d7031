const { version } = require("is-number/package.json")
require("http").createServer((_, response) => response.end(`is-number ${version}\n`)).listen(process.env.PORT)
