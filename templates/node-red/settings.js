// Node-RED depends on this package, and takes passwords only as its hashes.
const { hashSync } = require("bcryptjs");

function secret(name) {
  if (!process.env[name]) throw new Error(`${name} must not be empty`);
  return process.env[name];
}

module.exports = {
  uiPort: process.env.PORT,
  // The default contains the host name, which changes with each job.
  flowFile: "flows.json",
  credentialSecret: secret("CREDENTIAL_SECRET"),
  contextStorage: { default: { module: "localfilesystem" } },
  adminAuth: {
    type: "credentials",
    users: [{ username: "admin", password: hashSync(secret("ADMIN_PASSWORD")), permissions: "*" }],
  },
  httpNodeAuth: { user: "http", pass: hashSync(secret("HTTP_PASSWORD")) },
  telemetry: { enabled: false },
};
