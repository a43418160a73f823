package bucket

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// A proxy in front of the store may answer in its place: with 404 while it reloads its routes, or
// with 200 and a maintenance page. Taken at face value, the first says that an object is missing,
// and the second that a listing is empty, or an object damaged. A restore would give those records
// up. So such responses count as an outage, and only the store's own error code means "missing".

// notFromStore returns the error for a response that something else has sent in the store's place.
func notFromStore(response *http.Response) error {
	return fmt.Errorf("the response (%d %s) is not from the store, but perhaps from a proxy or a wrong bucket.endpoint",
		response.StatusCode, http.StatusText(response.StatusCode))
}

// isWebPage reports whether a response is HTML, which no object of a cluster is.
func isWebPage(response *http.Response) bool {
	return strings.HasPrefix(response.Header.Get("Content-Type"), "text/html")
}

// lateStatus maps the code of an error in a response with the status 200 to its real status. It has
// the errors that a retry of the same request would not cure.
var lateStatus = map[string]int{
	"PreconditionFailed": http.StatusPreconditionFailed, "ConditionalRequestConflict": http.StatusConflict,
	"AccessDenied": http.StatusForbidden, "NoSuchUpload": http.StatusNotFound, "NoSuchBucket": http.StatusNotFound,
	"InvalidPart": http.StatusBadRequest, "InvalidPartOrder": http.StatusBadRequest, "EntityTooSmall": http.StatusBadRequest,
}

// checkResponse returns an error if a response is not from an S3 store. It also corrects the status
// of a response whose body is an error: S3 sends 200 before it knows a slow operation's result.
func checkResponse(r *http.Request, response *http.Response) error {
	succeeded := response.StatusCode < http.StatusMultipleChoices
	genuine := true
	switch {
	case r.Method == http.MethodHead, succeeded && r.Method == http.MethodGet && r.URL.RawQuery == "":
		// There is no body, or it is an object's content, which may happen to look like an error.
		genuine = !succeeded || !isWebPage(response)
	case response.StatusCode == http.StatusNotFound:
		_, code := peek(response)
		genuine = code != "" // otherwise the library would make up NoSuchKey
	case succeeded:
		switch root, code := peek(response); {
		case root == "Error":
			response.StatusCode = cmp.Or(lateStatus[code], http.StatusInternalServerError)
		case r.URL.Query().Has("list-type"):
			genuine = strings.HasPrefix(root, "List")
		default:
			genuine = !strings.EqualFold(root, "html")
		}
	}
	if !genuine {
		return notFromStore(response)
	}
	return nil
}

// peek returns the name of the first XML element in a response, and the code if it is an error. The
// whole body can still be read afterwards.
func peek(response *http.Response) (root, code string) {
	var head bytes.Buffer
	body := response.Body
	response.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&head, body), body}
	d := xml.NewDecoder(io.TeeReader(io.LimitReader(body, 1<<20), &head))
	for {
		token, err := d.Token()
		if err != nil {
			return "", ""
		}
		if start, ok := token.(xml.StartElement); ok {
			var result struct{ Code string }
			if start.Name.Local == "Error" && d.DecodeElement(&result, &start) == nil {
				code = result.Code
			}
			return start.Name.Local, code
		}
	}
}
