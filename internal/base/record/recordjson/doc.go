// Package recordjson reads records that are written as JSON objects, for `chronik produce --format
// json` and for the HTTP API. It accepts the records that `chronik consume` and the HTTP API print,
// and the output of rpk and of kcat -J. Start reading at [Input].
package recordjson
