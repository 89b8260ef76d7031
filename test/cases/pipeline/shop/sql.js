// Runs the statements of its argument. The test adds the library's folder.
const { Client } = require("./vendor/node_modules/pg");

const client = new Client();
client
  .connect()
  .then(() => client.query(process.argv[2]))
  .finally(() => client.end());
