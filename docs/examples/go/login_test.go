// Logs in through a drill and a takeover, at a `tidemark dev` of the test's own.

package main

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"syscall"
	"testing"

	authv1 "tidemark/auth/v1"
	linev1 "tidemark/line/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(Reason(err), err)
	}
}

func startDev(t *testing.T) *dev {
	process := exec.Command(cmp.Or(os.Getenv("TIDEMARK_BIN"), "tidemark"), "dev", "--port", "0", "--output", "json")
	process.Stderr = os.Stderr
	stdout, err := process.StdoutPipe()
	must(t, err)
	must(t, process.Start())
	t.Cleanup(func() {
		must(t, process.Process.Signal(syscall.SIGTERM))
		must(t, process.Wait())
	})
	// It prints its description once it is ready.
	var description struct{ Controls string }
	must(t, json.NewDecoder(stdout).Decode(&description))
	dev, err := connectToDev(description.Controls)
	must(t, err)
	return dev
}

func TestPeopleLogInThroughADrillAndATakeover(t *testing.T) {
	dev := startDev(t)
	logIn := func() *authv1.VerifyFactorResponse {
		t.Helper()
		login, err := dev.logIn(t.Context(), dev.People[0].Password)
		must(t, err)
		return login
	}
	expectActive := func(login *authv1.VerifyFactorResponse, want bool) {
		t.Helper()
		token, err := dev.backEnd.CheckToken(t.Context(), login.AccessToken, scope)
		must(t, err)
		if token.Active != want {
			t.Fatalf("active = %v, want %v", token.Active, want)
		}
	}

	if _, err := dev.logIn(t.Context(), "a wrong password"); Reason(err) != "CREDENTIALS_REJECTED" {
		t.Fatalf("a wrong password gave %v", err)
	}

	// A drill is served by the other centre, and its logins end with it.
	must(t, dev.control("POST", "/drill/begin", nil))
	inDrill := logIn()
	if inDrill.CarryForward != linev1.CarryForward_CARRY_FORWARD_DISCARDED_AT_ROLLOVER {
		t.Fatalf("a login in a drill has %v", inDrill.CarryForward)
	}
	expectActive(inDrill, true)
	must(t, dev.control("POST", "/drill/end", nil))
	expectActive(inDrill, false)

	// A takeover logs nobody out.
	before := logIn()
	must(t, dev.control("POST", "/centres/east/lose", nil))
	expectActive(before, true)
	after := logIn()
	expectActive(after, true)
	must(t, dev.frontEnd.Logout(t.Context(), after.AccessToken, address))
	expectActive(after, false)
}
