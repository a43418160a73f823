package store

import (
	"path"
	"testing"

	"chronik/internal/base/vfs"
)

func TestDamagedSmallFileNamesNextStep(t *testing.T) {
	for _, name := range []string{IdentityName, checkpointName} {
		withTwoDisks(t, name, func(t *testing.T, n *twoDisks) {
			n.startWith("")
			n.stop()
			n.must(vfs.ReplaceFile(n.fs, path.Join(n.data, name), make([]byte, 64)))
			n.refuses("", path.Join(n.data, name))
			n.refuses("", refillAdvice)
		})
	}
}
