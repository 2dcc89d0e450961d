#pragma once

#include <stddef.h>

/// A dashboard file that is embedded in the binary.
struct dashboard_file {
    const char *name;
    const unsigned char *bytes;
    size_t length;
};

/// Returns the file at `index`, or null past the last file.
const struct dashboard_file *dashboard_file_at(size_t index);

/// Compresses `input` with gzip. Returns the number of bytes written, or 0 if the result exceeds `capacity` or zlib fails.
size_t dashboard_gzip(const unsigned char *input, size_t length, unsigned char *output, size_t capacity);
