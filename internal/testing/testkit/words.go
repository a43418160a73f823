package testkit

import (
	"os"
	"strings"
)

// Words splits a command line or a list of settings at spaces, but not inside the directory of
// temporary files, whose name may have some.
func Words(text string) []string {
	const mark = "\x00"
	dir := strings.TrimSuffix(os.TempDir(), "/")
	words := strings.Fields(strings.ReplaceAll(text, dir+"/", mark))
	for i := range words {
		words[i] = strings.ReplaceAll(words[i], mark, dir+"/")
	}
	return words
}
