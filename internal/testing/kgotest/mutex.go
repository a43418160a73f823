package kgotest

import (
	"context"
	"errors"
	"net"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// ShareMutex lets all bubbles use the one mutex that all clients of a process share. TestMain calls
// it before the tests.
//
// A consumer that is closed just as it gets its partitions locks a mutex in a global variable of
// the client, noConsumerSession. With the tag synctests, that mutex makes a channel when it is
// first locked. The channel would belong to that test's bubble, and the next such test would end
// the process with "receive on synctest channel from outside bubble". So it is first locked here.
// No exported function does that reliably, but a closed consumer points to the variable.
func ShareMutex() {
	offline := func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }
	client, err := kgo.NewClient(kgo.Dialer(offline), kgo.ConsumeTopics("none"))
	if err != nil {
		panic(err)
	}
	client.Close()
	session := field(field(client, "consumer"), "session").(*atomic.Value).Load()
	mutex := field(session, "listOrEpochMu").(sync.Locker)
	mutex.Lock()
	defer mutex.Unlock()
}

// field returns a pointer to a struct's field, which may be unexported. It panics if a release of
// the client has no such field.
func field(pointer any, name string) any {
	f := reflect.ValueOf(pointer).Elem().FieldByName(name)
	return reflect.NewAt(f.Type(), f.Addr().UnsafePointer()).Interface()
}
