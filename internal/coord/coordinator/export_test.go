package coordinator

// For the tests in package coordinator_test, which use coordtest.
const (
	AppendsInFlightMax = appendsInFlightMax
	QueueMax           = queueMax
	RetryMax           = retryMax
	PauseMin           = pauseMin
)
