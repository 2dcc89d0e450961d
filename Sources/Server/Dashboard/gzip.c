#include "Dashboard.h"

#include <zlib.h>

size_t dashboard_gzip(const unsigned char *input, size_t length, unsigned char *output, size_t capacity) {
    // Adding 16 to the window size selects the gzip container. 8 is zlib's default memory level.
    z_stream stream = {.next_in = (Bytef *)input, .avail_in = (uInt)length, .next_out = output, .avail_out = (uInt)capacity};
    if (deflateInit2(&stream, Z_BEST_COMPRESSION, Z_DEFLATED, MAX_WBITS + 16, 8, Z_DEFAULT_STRATEGY) != Z_OK) return 0;
    size_t written = deflate(&stream, Z_FINISH) == Z_STREAM_END ? stream.total_out : 0;
    deflateEnd(&stream);
    return written;
}
