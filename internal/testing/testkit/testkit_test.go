package testkit

import (
	"strings"
	"testing"
)

func TestStacks(t *testing.T) {
	entered, stop := make(chan struct{}), make(chan struct{})
	defer close(stop)
	go waitHere(entered, stop)
	<-entered
	if got := Stacks(); !strings.Contains(got, "chronik/internal/testing/testkit.waitHere") || strings.Contains(got, "0x0") {
		t.Errorf("stacks:\n%s", got)
	}
}

func waitHere(entered chan<- struct{}, stop <-chan struct{}) {
	close(entered)
	<-stop
}
