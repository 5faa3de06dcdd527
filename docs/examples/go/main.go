// Logs a person in at `tidemark dev`, checks the token and logs out.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatalf("%s: %v", cmp.Or(Reason(err), "error"), err)
	}
}

func run(ctx context.Context) error {
	dev, err := connectToDev(cmp.Or(os.Getenv("CONTROLS"), "http://127.0.0.1:8401"))
	if err != nil {
		return err
	}
	login, err := dev.logIn(ctx, dev.People[0].Password)
	if err != nil {
		return err
	}
	fmt.Println("logged in as", login.Account)
	token, err := dev.backEnd.CheckToken(ctx, login.AccessToken, scope)
	if err != nil {
		return err
	}
	fmt.Println("the token belongs to", token.UserId)
	if err := dev.frontEnd.Logout(ctx, login.AccessToken, address); err != nil {
		return err
	}
	fmt.Println("logged out")
	return nil
}
