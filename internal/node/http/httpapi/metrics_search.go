package httpapi

import "chronik/internal/views/search"

func searchSamples(out samples, s search.Stats) {
	out.counter("chronik_searches_total", "Searches and traces that this node received.", s.Searches)
	out.gauge("chronik_searches_running", "Searches that this node received and has not completed.", s.Running)
	out.gauge("chronik_search_unindexed_records", "Records of partitions led by this node that the search index lacks. Searches read them.", s.Unindexed)
	out.counter("chronik_search_indexed_records_total", "Records added to the search index.", s.Records)
	out.counter("chronik_search_indexed_bytes_total", "Bytes of record batches added to the search index.", s.Bytes)
	out.gauge("chronik_search_index_bytes", "Size of the search index on this node's disk, updated every minute.", s.Size)
	out.counter("chronik_search_files_damaged_total", "Damaged files of the search index, which were deleted and are rebuilt.", s.Damaged)
}
