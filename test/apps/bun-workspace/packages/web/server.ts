import words from "words"

Bun.serve({ fetch: () => new Response(words) })
