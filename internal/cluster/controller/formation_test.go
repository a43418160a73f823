package controller

import "testing"

func TestClusterIDIsNoFlag(t *testing.T) {
	for range 1000 {
		if id := NewClusterID(); id[0] == '-' {
			t.Fatalf("cluster ID %s", id)
		}
	}
}
