package words

const Hello = "Hello from a workspace"
