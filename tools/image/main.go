package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

func main() {
	dockerfile := flag.String("dockerfile", "Dockerfile", "the Dockerfile")
	stages := flag.String("stages", "", "the directory with the files of each architecture")
	output := flag.String("o", "image.tar", "the archive")
	epoch := flag.Int64("time", 0, "the time of the image and its files, in seconds since 1970")
	flag.Parse()
	if err := build(*dockerfile, *stages, *output, time.Unix(*epoch, 0).UTC(), flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func build(dockerfile, stages, output string, created time.Time, architectures []string) error {
	if len(architectures) == 0 {
		return errors.New("want at least one architecture, such as amd64")
	}
	text, err := os.ReadFile(dockerfile)
	if err != nil {
		return err
	}
	s, err := lastStage(string(text))
	if err != nil {
		return fmt.Errorf("%s: %w", dockerfile, err)
	}
	a := &archive{created: created, files: map[string][]byte{}}
	for _, arch := range architectures {
		if err := a.addImage(s, arch, filepath.Join(stages, arch)); err != nil {
			return err
		}
	}
	content, err := a.encode()
	if err != nil {
		return err
	}
	return os.WriteFile(output, content, 0o644)
}
