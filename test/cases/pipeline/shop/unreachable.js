// Fails if the address in its argument has a route.
fetch(process.argv[2])
  .catch((error) => error.cause.code)
  .then((outcome) => process.exit(outcome === "ENETUNREACH" ? 0 : 1));
