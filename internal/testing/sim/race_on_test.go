//go:build integration && race

package sim

// raceEnabled reduces the number of seeds: the race detector is slow, and a few seeds find races.
const raceEnabled = true
