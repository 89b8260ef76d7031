package main

import (
	"database/sql"
	"os"

	"github.com/gin-gonic/gin"
	_ "github.com/lib/pq"
)

func main() {
	router := gin.Default()
	router.GET("/", func(c *gin.Context) { c.String(200, "Hello from Gin") })
	router.GET("/database", func(c *gin.Context) {
		// Without an sslmode in the URL, this driver requires TLS.
		db, _ := sql.Open("postgres", os.Getenv("DATABASE_URL"))
		defer db.Close()
		var encrypted bool
		err := db.QueryRow("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()").Scan(&encrypted)
		c.String(200, "encrypted: %v, error: %v", encrypted, err)
	})
	panic(router.Run())
}
