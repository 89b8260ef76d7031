module.exports = "Hello from a workspace " + require("is-number")(1)
