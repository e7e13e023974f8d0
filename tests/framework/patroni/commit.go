// Runs one statement with a context that expires after two seconds, and prints "success" or the error.
// Arguments: DRIVER CONNECTION_STRING STATEMENT.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"time"

	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/lib/pq"
)

func run(driver, connection, statement string) error {
	db, err := sql.Open(driver, connection)
	if err != nil {
		return err
	}
	if err = db.Ping(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, err = db.ExecContext(ctx, statement)
	return err
}

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println("success")
}
