package broker

import "chronik/internal/base/memory"

// socketBufferBytes returns the size of the kernel's buffers for a client connection; 0 lets them
// grow. The buffers count against a cgroup's memory limit, and can grow to megabytes for each
// blocked producer or slow consumer. The fixed size is close to Kafka's default.
func socketBufferBytes(limit memory.Limit) int {
	if limit.Small() && limit < memory.Plenty/2 {
		return 128 << 10
	}
	return 0
}
