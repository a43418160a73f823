//go:build !amd64 || portable

package query

func indexPair(firsts, seconds []byte, first, second byte) int {
	return indexPairPortable(firsts, seconds, first, second)
}
