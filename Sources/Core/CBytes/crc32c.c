#include "CBytes.h"

#include <pthread.h>
#include <string.h>

#if defined(__x86_64__)
#include <nmmintrin.h>
#define INSTRUCTION_TARGET __attribute__((target("sse4.2")))
#define HAS_INSTRUCTION __builtin_cpu_supports("sse4.2")
#define ADD_WORD(state, word) (uint32_t)_mm_crc32_u64(state, word)
#define ADD_BYTE _mm_crc32_u8
#elif defined(__aarch64__) && __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
#include <sys/auxv.h>
#define INSTRUCTION_TARGET __attribute__((target("crc")))
#define HAS_INSTRUCTION (getauxval(AT_HWCAP) & HWCAP_CRC32)
#define ADD_WORD __builtin_arm_crc32cd
#define ADD_BYTE __builtin_arm_crc32cb
#endif

// Slicing-by-8 (Kounavis and Berry, 2005): entry i of table k is the state after byte i followed by k zero bytes.
static uint32_t tables[8][256];
static pthread_once_t tables_once = PTHREAD_ONCE_INIT;

static void fill_tables(void) {
    for (uint32_t byte = 0; byte < 256; byte++) {
        uint32_t entry = byte;
        for (int bit = 0; bit < 8; bit++) entry = entry >> 1 ^ (entry & 1 ? 0x82F63B78 : 0);
        tables[0][byte] = entry;
    }
    for (int table = 1; table < 8; table++) {
        for (int byte = 0; byte < 256; byte++) {
            uint32_t before = tables[table - 1][byte];
            tables[table][byte] = before >> 8 ^ tables[0][before & 0xFF];
        }
    }
}

uint32_t apus_crc32c_portable(uint32_t state, const void *bytes, size_t count) {
    pthread_once(&tables_once, fill_tables);
    const uint8_t *next = bytes;
    for (; count >= 8; count -= 8, next += 8) {
        state = tables[7][next[0] ^ (state & 0xFF)] ^ tables[6][next[1] ^ (state >> 8 & 0xFF)]
            ^ tables[5][next[2] ^ (state >> 16 & 0xFF)] ^ tables[4][next[3] ^ state >> 24] ^ tables[3][next[4]]
            ^ tables[2][next[5]] ^ tables[1][next[6]] ^ tables[0][next[7]];
    }
    for (; count > 0; count--, next++) state = state >> 8 ^ tables[0][(state ^ *next) & 0xFF];
    return state;
}

#ifdef HAS_INSTRUCTION
INSTRUCTION_TARGET static uint32_t crc32c_with_instruction(uint32_t state, const uint8_t *next, size_t count) {
    for (; count >= 8; count -= 8, next += 8) {
        uint64_t word;
        memcpy(&word, next, 8);
        state = ADD_WORD(state, word);
    }
    for (; count > 0; count--, next++) state = ADD_BYTE(state, *next);
    return state;
}
#endif

uint32_t apus_crc32c(uint32_t state, const void *bytes, size_t count) {
#ifdef HAS_INSTRUCTION
    if (HAS_INSTRUCTION) return crc32c_with_instruction(state, bytes, count);
#endif
    return apus_crc32c_portable(state, bytes, count);
}
