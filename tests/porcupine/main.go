// Command porcupine checks a recorded history of a tidemark cluster for linearizability.
//
//	porcupine HISTORY.json
//
// It prints a report as JSON, and exits with 0 only if the history holds. For a violation, it also
// writes Porcupine's drawing of the account to HISTORY.json.html. An unusable file gives exit code 2.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"time"
)

const checkTimeMax = time.Minute

func main() {
	if len(os.Args) != 2 {
		exitOn(fmt.Errorf("usage: porcupine HISTORY.json"))
	}
	file, err := os.Open(os.Args[1])
	exitOn(err)
	history, err := readHistory(file)
	exitOn(err)

	report := check(history, checkTimeMax)
	exitOn(json.NewEncoder(os.Stdout).Encode(report))
	if report.draw != nil {
		exitOn(report.draw(os.Args[1] + ".html"))
	}
	if report.Verdict != Holds {
		os.Exit(1)
	}
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "porcupine:", err)
		os.Exit(2)
	}
}
