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
	target := flag.String("target", "production", "the stage to build")
	name := flag.String("name", "chronik:latest", "the name of the image, with a tag")
	output := flag.String("o", "image.tar", "the archive")
	epoch := flag.Int64("time", 0, "the time of the image and its files, in seconds since 1970")
	flag.Parse()
	a := &archive{name: *name, created: time.Unix(*epoch, 0).UTC(), files: map[string][]byte{}}
	if err := a.build(*dockerfile, *target, *stages, *output, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func (a *archive) build(dockerfile, target, stages, output string, architectures []string) error {
	if len(architectures) == 0 {
		return errors.New("want at least one architecture, such as amd64")
	}
	text, err := os.ReadFile(dockerfile)
	if err != nil {
		return err
	}
	s, err := parseStage(string(text), target)
	if err != nil {
		return fmt.Errorf("%s: %w", dockerfile, err)
	}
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
