// Runs Tribunal from `go test`. Keep this file in the directory that contains `tribunal/`.
package main

import (
	"os"
	"os/exec"
	"testing"
)

func TestSurvivesFaults(t *testing.T) {
	duration := os.Getenv("SEARCH_FOR")
	if duration == "" {
		duration = "2m"
	}
	command := exec.Command("tribunal", "search", "tribunal/suite.yaml", "--for", duration)
	output, err := command.CombinedOutput()
	t.Logf("\n%s", output)
	if err != nil {
		t.Fatalf("tribunal: %v", err)
	}
}
