package listener

import (
	"bytes"
	"context"
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/kafka/kafkaapi"
)

// A request whose handler or reply panics gets UNKNOWN_SERVER_ERROR, as in Kafka. Its connection
// then ends, because handlers keep state in it, such as the number of deferred appends.

// failDispatch replaces whatever a handler has prepared before its panic. The response still waits
// for those of earlier requests.
func (c *connection) failDispatch(it *inflight) {
	c.panicked = true
	it.request.Pending, it.request.Ready = nil, nil
	response := it.internalError()
	it.reply = func(context.Context) kafkaapi.Response { return response }
}

// internalError returns the response after a panic. It has no message if the client expects none,
// or if the response has no field for the error.
func (it *inflight) internalError() kafkaapi.Response {
	it.panicked = true
	closed := kafkaapi.Response{Close: true}
	request := it.request.Body
	if request == nil { // see kafkaapi.Request.Detached
		request = kmsg.RequestForKey(it.key)
		request.SetVersion(it.version)
	}
	if p, ok := request.(*kmsg.ProduceRequest); ok && p.Acks == 0 {
		return closed
	}
	response := request.ResponseKind()
	echo(reflect.ValueOf(request).Elem(), reflect.ValueOf(response).Elem())
	success := response.AppendTo(nil)
	setErrors(reflect.ValueOf(response).Elem(), kafka.ErrUnknownServerError.Code)
	if !bytes.Equal(response.AppendTo(nil), success) {
		closed.Message = response
	}
	return closed
}
