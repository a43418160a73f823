package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"strings"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/testcontainers/testcontainers-go/network"
)

func main() {
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, image string) error {
	shared, err := network.New(ctx)
	if err != nil {
		return err
	}
	container, err := kafka.Run(ctx, image, network.WithNetwork([]string{"kafka"}, shared))
	if err != nil {
		return err
	}
	brokers, err := container.Brokers(ctx)
	if err != nil {
		return err
	}
	produce := exec.Command("chronik", "produce", "orders", "-b", brokers[0])
	produce.Stdin, produce.Stderr = strings.NewReader("first\n"), os.Stderr
	if err := produce.Run(); err != nil {
		return err
	}
	fmt.Println("written")
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	// The module stops the container before it removes it. SIGKILL would come only after a timeout.
	if err := container.Stop(ctx, nil); err != nil {
		return err
	}
	state, err := container.State(ctx)
	if err != nil {
		return err
	}
	if state.ExitCode == 128+9 {
		return fmt.Errorf("container %s has ignored SIGTERM", container.GetContainerID())
	}
	return container.Terminate(ctx)
}
