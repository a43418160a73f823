package main

import (
	"log"
	"os"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal("usage: typecheck GOOS/GOARCH TAGS PACKAGE...")
	}
	goos, goarch, _ := strings.Cut(os.Args[1], "/")
	loaded, err := packages.Load(&packages.Config{
		Mode:       packages.LoadAllSyntax &^ packages.NeedTypesInfo,
		Env:        append(os.Environ(), "GOOS="+goos, "GOARCH="+goarch),
		BuildFlags: []string{"-tags", os.Args[2]},
		Tests:      true,
	}, os.Args[3:]...)
	if err != nil {
		log.Fatal(err)
	}
	if n := packages.PrintErrors(loaded); n > 0 {
		log.Fatalf("%d errors for %s", n, os.Args[1])
	}
}
