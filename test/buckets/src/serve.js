// Serves Azure's blob storage from memory until stdin closes, on a free port that it prints. argv[1] is the directory
// of the packages.
const { join } = require("path");

process.stdin.resume().on("end", () => process.exit(0));
const program = join(process.argv[1], "node_modules/azurite/dist/src/blob/main.js");
process.argv.splice(1, Infinity, program, "--blobHost", "127.0.0.1", "--blobPort", "0", "--inMemoryPersistence",
  "--skipApiVersionCheck", "--silent", "--disableTelemetry");
require(program);
