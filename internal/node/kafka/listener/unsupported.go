package listener

import (
	"bytes"
	"context"
	"fmt"
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
)

// acceptUnsupported handles a request with an unsupported API key or version. If the response in
// the client's version has an error field, the client gets UNSUPPORTED_VERSION. Otherwise the
// returned error closes the connection, as Apache Kafka does for all APIs but ApiVersions.
func (c *connection) acceptUnsupported(h *wire.Header, known bool, minVersion, maxVersion int16) error {
	it := &inflight{key: h.Key, version: h.Version, correlationID: h.CorrelationID, began: c.server.opts.Clock.Now()}
	it.request.Conn = &c.api
	c.server.counters.api(h.Key).unsupported.Add(1)
	reason := fmt.Errorf("%s is not supported", wire.KeyName(h.Key))
	if known {
		reason = fmt.Errorf("version %d of %s is not supported, only %d to %d", h.Version, wire.KeyName(h.Key), minVersion, maxVersion)
	}
	response := kafkaapi.Response{}
	if h.Key == apiVersionsKey { // not logged: newer clients try their own version first
		it.version = 0
		response.Message = unsupportedApiVersions(minVersion, maxVersion)
	} else {
		body, err := contain.Get(func() ([]byte, error) { return c.unsupported(it, h) })
		if err != nil {
			it.releaseDecoded()
			return err
		}
		if body == nil {
			return reason
		}
		response.Payload = &wire.Payload{Parts: []wire.Part{{Bytes: body}}}
		response.ErrorCodes = []int16{kafka.ErrUnsupportedVersion.Code}
		c.logRefusal(h, "request refused", reason)
	}
	c.frame.Release()
	it.reply = func(context.Context) kafkaapi.Response { return response }
	c.enqueue(it)
	return nil
}

// unsupportedApiVersions returns the supported versions of ApiVersions, with which the client
// retries (KIP-511).
func unsupportedApiVersions(minVersion, maxVersion int16) kmsg.Response {
	r := kmsg.NewPtrApiVersionsResponse()
	r.ErrorCode = kafka.ErrUnsupportedVersion.Code
	key := kmsg.NewApiVersionsResponseApiKey()
	key.ApiKey, key.MinVersion, key.MaxVersion = apiVersionsKey, minVersion, maxVersion
	r.ApiKeys = append(r.ApiKeys, key)
	return r
}

// unsupported encodes a response in the request's version, with the error for each item of the
// request. It returns nil if the response has no error field in this version: the client would take
// the response for a success.
func (c *connection) unsupported(it *inflight, h *wire.Header) ([]byte, error) {
	request := kmsg.RequestForKey(h.Key)
	if request == nil || h.Version < 0 || h.Version > request.MaxVersion() {
		return nil, nil
	}
	request.SetVersion(h.Version)
	response := request.ResponseKind()
	response.SetVersion(h.Version)
	if _, maxVersion, ok := wire.Versions(h.Key); ok && h.Version <= maxVersion {
		cost, err := wire.Check(h.Key, h.Version, h.Body, &c.server.guard)
		if err != nil {
			return nil, err
		}
		if err := c.reserveDecoded(it, cost.Decoded); err != nil { // the response contains names from the request
			return nil, err
		}
		if err := request.ReadFrom(h.Body); err != nil {
			return nil, err
		}
		if p, ok := request.(*kmsg.ProduceRequest); ok && p.Acks == 0 { // acks=0 gets no response
			it.releaseDecoded()
			return nil, nil
		}
		echo(reflect.ValueOf(request).Elem(), reflect.ValueOf(response).Elem())
	}
	success := response.AppendTo(nil)
	setErrors(reflect.ValueOf(response).Elem(), kafka.ErrUnsupportedVersion.Code)
	body := response.AppendTo(nil)
	if bytes.Equal(body, success) {
		it.releaseDecoded()
		return nil, nil
	}
	return body, nil
}

// echo adds an item to the response for each item of the request, with the same identifying fields.
func echo(request, response reflect.Value) {
	for i := range response.NumField() {
		to := response.Field(i)
		if to.Kind() != reflect.Slice || to.Type().Elem().Kind() != reflect.Struct {
			continue
		}
		from := request.FieldByName(response.Type().Field(i).Name)
		if !from.IsValid() || from.Kind() != reflect.Slice {
			continue
		}
		items := reflect.MakeSlice(to.Type(), from.Len(), from.Len())
		for j := range from.Len() {
			item := items.Index(j)
			if d, ok := item.Addr().Interface().(interface{ Default() }); ok {
				d.Default()
			}
			if records := item.FieldByName("RecordBatches"); records.IsValid() {
				records.SetBytes([]byte{}) // empty instead of null, which old consumers cannot read
			}
			if from.Index(j).Kind() == reflect.Struct {
				identify(from.Index(j), item)
				echo(from.Index(j), item)
			}
		}
		to.Set(items)
	}
}

// identity lists the fields that identify an item.
var identity = []string{"Topic", "TopicID", "Partition", "Group", "ResourceType", "ResourceName", "MemberID", "Name"}

func identify(from, to reflect.Value) {
	for _, name := range identity {
		a, b := from.FieldByName(name), to.FieldByName(name)
		if a.IsValid() && b.IsValid() && a.Type() == b.Type() {
			b.Set(a)
		}
	}
}

// setErrors sets every error code.
func setErrors(v reflect.Value, code int16) {
	for i := range v.NumField() {
		field := v.Field(i)
		switch {
		case v.Type().Field(i).Name == "ErrorCode" && field.Kind() == reflect.Int16:
			field.SetInt(int64(code))
		case field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct:
			for j := range field.Len() {
				setErrors(field.Index(j), code)
			}
		}
	}
}
