#include "CBytes.h"

#include <string.h>

size_t apus_json_plain_length_portable(const uint8_t *bytes, size_t count) {
    size_t length = 0;
    while (length < count && bytes[length] >= 0x20 && bytes[length] < 0x80 && bytes[length] != '"' && bytes[length] != '\\') length++;
    return length;
}

// The compiler maps these types to SSE2 or NEON registers.
typedef int8_t Block __attribute__((vector_size(16)));
typedef uint64_t Halves __attribute__((vector_size(16)));

size_t apus_json_plain_length(const uint8_t *bytes, size_t count) {
    size_t length = 0;
    for (; count - length >= sizeof(Block); length += sizeof(Block)) {
        Block block;
        memcpy(&block, bytes + length, sizeof block);
        // The bytes are signed, so the first comparison also finds those that are not ASCII.
        Halves special = (Halves)((block < 0x20) | (block == '"') | (block == '\\'));
        if (special[0] | special[1]) break;
    }
    return length + apus_json_plain_length_portable(bytes + length, count - length);
}
