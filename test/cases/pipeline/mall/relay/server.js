// Answers with the page of the app that has the short name `web`.
const { createServer, get } = require("node:http");

createServer((_, response) => {
  response.write("relayed ");
  get("http://web:8080/", (page) => page.pipe(response)).on("error", (error) => response.end(error.message));
}).listen(process.env.PORT);
