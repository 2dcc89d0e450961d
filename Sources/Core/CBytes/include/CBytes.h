// Loops over bytes that use special processor instructions where they exist. Each has a portable version with the same result.

#pragma once

#include <stddef.h>
#include <stdint.h>

/// Continues a CRC-32C. `state` is the inverted checksum of the preceding bytes, and so is the result.
uint32_t apus_crc32c(uint32_t state, const void *bytes, size_t count);
uint32_t apus_crc32c_portable(uint32_t state, const void *bytes, size_t count);

/// Returns the number of leading bytes that are ASCII and need no escape in a JSON string.
size_t apus_json_plain_length(const uint8_t *bytes, size_t count);
size_t apus_json_plain_length_portable(const uint8_t *bytes, size_t count);
