package main

import (
	"fmt"
	"log"
	"net/http"
	"os"

	"example.com/words"
)

func main() {
	hello := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, words.Hello) }
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), http.HandlerFunc(hello)))
}
