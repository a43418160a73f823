//go:build integration && !synctests

package sim

const tagged = false
