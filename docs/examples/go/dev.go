// A running `tidemark dev`: its settings, its controls and its first person. Not for production.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"google.golang.org/grpc"

	authv1 "tidemark/auth/v1"
	tokenv1 "tidemark/token/v1"
)

const address, scope = "192.0.2.1", "online-functions"

type caller struct{ Address, Certificate, Key string }

type dev struct {
	Controls, CA  string
	ServerName    string `json:"server_name"`
	ServiceConfig string `json:"service_config"`
	Front         caller `json:"front_end"`
	Back          caller `json:"back_end"`
	People        []struct {
		UserID           string `json:"user_id"`
		Password, Option string
	}
	frontEnd FrontEnd
	backEnd  BackEnd
}

func connectToDev(controls string) (*dev, error) {
	d := &dev{Controls: controls}
	if err := d.control("GET", "/", d); err != nil {
		return nil, err
	}
	connect := func(c caller) (*grpc.ClientConn, error) {
		return Connect("dns:///"+c.Address, d.ServerName, d.ServiceConfig, d.CA, c.Certificate, c.Key)
	}
	front, frontErr := connect(d.Front)
	back, backErr := connect(d.Back)
	d.frontEnd = FrontEnd{authv1.NewAuthServiceClient(front)}
	d.backEnd = BackEnd{tokenv1.NewTokenServiceClient(back)}
	return d, errors.Join(frontErr, backErr)
}

func (d *dev) control(method, path string, result any) error {
	request, err := http.NewRequest(method, d.Controls+path, nil)
	if err != nil {
		return err
	}
	response, err := (&http.Client{Timeout: 2 * time.Minute}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(response.Body)
		return fmt.Errorf("%s %s: %s", method, path, body)
	}
	return json.NewDecoder(response.Body).Decode(&result)
}

func (d *dev) logIn(ctx context.Context, password string) (*authv1.VerifyFactorResponse, error) {
	person := d.People[0]
	pending, err := d.frontEnd.BeginLogin(ctx, person.UserID, person.Option, password, address)
	if err != nil {
		return nil, err
	}
	// In production, the person reads this code from their app.
	var app struct{ Code string }
	if err := d.control("POST", "/people/"+person.UserID+"/code", &app); err != nil {
		return nil, err
	}
	return d.frontEnd.VerifyFactor(ctx, pending.LoginId, app.Code, address)
}
