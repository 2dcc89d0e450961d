#include <curl/curl.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <zlib.h>

/* These values are enum cases up to libcurl 8.12 and macros of type long from 8.13. Swift imports the two forms as different
 * types, so Swift code uses these constants. */
static const long apus_curl_tls_none = CURLUSESSL_NONE;
static const long apus_curl_tls_optional = CURLUSESSL_TRY;
static const long apus_curl_tls_required = CURLUSESSL_ALL;
static const long apus_curl_http_1_1 = CURL_HTTP_VERSION_1_1;

/* Wrappers for variadic functions, which Swift cannot call. */

static inline CURLcode apus_curl_set_long(CURL *easy, CURLoption option, long value) {
    return curl_easy_setopt(easy, option, value);
}

static inline CURLcode apus_curl_set_size(CURL *easy, CURLoption option, curl_off_t value) {
    return curl_easy_setopt(easy, option, value);
}

static inline CURLcode apus_curl_set_text(CURL *easy, CURLoption option, const char *value) {
    return curl_easy_setopt(easy, option, value);
}

static inline CURLcode apus_curl_set_pointer(CURL *easy, CURLoption option, void *value) {
    return curl_easy_setopt(easy, option, value);
}

static inline CURLcode apus_curl_set_headers(CURL *easy, CURLoption option, struct curl_slist *value) {
    return curl_easy_setopt(easy, option, value);
}

/* Restricts the transfer to SMTP or to HTTP, each with and without TLS. */
static inline CURLcode apus_curl_restrict_protocols(CURL *easy, bool is_mail) {
#if LIBCURL_VERSION_NUM >= 0x075500
    return curl_easy_setopt(easy, CURLOPT_PROTOCOLS_STR, is_mail ? "smtp,smtps" : "http,https");
#else
    long protocols = is_mail ? CURLPROTO_SMTP | CURLPROTO_SMTPS : CURLPROTO_HTTP | CURLPROTO_HTTPS;
    return curl_easy_setopt(easy, CURLOPT_PROTOCOLS, protocols);
#endif
}

/* Lets the transfer end without waiting for its DNS resolver thread. Before libcurl 7.87, it always waits. */
static inline void apus_curl_abandon_resolver(CURL *easy) {
#if LIBCURL_VERSION_NUM >= 0x075700
    curl_easy_setopt(easy, CURLOPT_QUICK_EXIT, 1L);
#else
    (void)easy;
#endif
}

/* The option is a macro in older versions of libcurl, which Swift does not import. */
static inline CURLcode apus_curl_set_response_timeout(CURL *easy, long seconds) {
    return curl_easy_setopt(easy, CURLOPT_SERVER_RESPONSE_TIMEOUT, seconds);
}

/* For CURLOPT_WRITEFUNCTION, CURLOPT_HEADERFUNCTION and CURLOPT_READFUNCTION. */
static inline CURLcode apus_curl_set_transfer(CURL *easy, CURLoption option, curl_write_callback callback) {
    return curl_easy_setopt(easy, option, callback);
}

static inline CURLcode apus_curl_set_opener(CURL *easy, curl_opensocket_callback callback) {
    return curl_easy_setopt(easy, CURLOPT_OPENSOCKETFUNCTION, callback);
}

/* Returns the address in place. An IPv6 address extends beyond the declared member, so a copy of that member would truncate it. */
static inline const struct sockaddr *apus_curl_socket_address(const struct curl_sockaddr *target) {
    return &target->addr;
}

/* Installs two callbacks. `progress` runs about once per second, and aborts the transfer by returning 1. `trace` receives the
   data that is sent and received. */
static inline void apus_curl_watch_transfer(CURL *easy, curl_xferinfo_callback progress, curl_debug_callback trace,
                                            void *data) {
    curl_easy_setopt(easy, CURLOPT_NOPROGRESS, 0L);
    curl_easy_setopt(easy, CURLOPT_XFERINFOFUNCTION, progress);
    curl_easy_setopt(easy, CURLOPT_XFERINFODATA, data);
    curl_easy_setopt(easy, CURLOPT_VERBOSE, 1L);
    curl_easy_setopt(easy, CURLOPT_DEBUGFUNCTION, trace);
    curl_easy_setopt(easy, CURLOPT_DEBUGDATA, data);
}

static inline long apus_curl_long(CURL *easy, CURLINFO info) {
    long value = 0;
    curl_easy_getinfo(easy, info, &value);
    return value;
}

static inline CURLMcode apus_curl_watch(CURLM *multi, curl_socket_callback sockets, curl_multi_timer_callback timer,
                                        void *data) {
    curl_multi_setopt(multi, CURLMOPT_SOCKETFUNCTION, sockets);
    curl_multi_setopt(multi, CURLMOPT_SOCKETDATA, data);
    curl_multi_setopt(multi, CURLMOPT_TIMERFUNCTION, timer);
    return curl_multi_setopt(multi, CURLMOPT_TIMERDATA, data);
}

/* Limits the number of open connections, including idle ones. */
static inline void apus_curl_limit(CURLM *multi, long connections) {
    curl_multi_setopt(multi, CURLMOPT_MAX_TOTAL_CONNECTIONS, connections);
}

/* Returns the next finished transfer and stores its outcome in `result`. Returns NULL if there is none. */
static inline CURL *apus_curl_next_done(CURLM *multi, CURLcode *result) {
    int remaining;
    CURLMsg *message;
    while ((message = curl_multi_info_read(multi, &remaining))) {
        if (message->msg != CURLMSG_DONE) continue;
        *result = message->data.result;
        return message->easy_handle;
    }
    return NULL;
}

/* Skips the padding that some servers send after a compressed stream, and returns whether input is left. */
static inline int apus_has_more_input(z_stream *stream) {
    while (stream->avail_in > 0 && memchr("\0\r\n ", *stream->next_in, 4)) {
        stream->next_in++;
        stream->avail_in--;
    }
    return stream->avail_in > 0;
}

/* Decompresses gzip or deflate data into `output`. Returns the number of bytes written, or -1 for any other format. If the input
   is incomplete or the output is too small, writes as much as possible and sets `is_truncated`. */
static inline long apus_unpack(const uint8_t *input, size_t count, uint8_t *output, size_t size, int *is_truncated) {
    /* Some servers send raw deflate data, without the zlib header. */
    const int window_bits[] = {15 + 32, -15};
    for (int attempt = 0; attempt < 2; attempt++) {
        z_stream stream = {.next_in = (uint8_t *)input, .avail_in = (uInt)count, .next_out = output, .avail_out = (uInt)size};
        if (inflateInit2(&stream, window_bits[attempt]) != Z_OK) return -1;
        int code = inflate(&stream, Z_SYNC_FLUSH);
        /* Raw deflate has no header to recognize it by, so only a complete stream counts. */
        int is_recognized = code == Z_STREAM_END || (attempt == 0 && code != Z_DATA_ERROR && code != Z_NEED_DICT);
        /* A gzip body is a series of members (RFC 1952, section 2.2). */
        while (attempt == 0 && code == Z_STREAM_END && apus_has_more_input(&stream)) {
            inflateReset(&stream);
            code = inflate(&stream, Z_SYNC_FLUSH);
        }
        inflateEnd(&stream);
        *is_truncated = code != Z_STREAM_END;
        if (is_recognized) return (long)(size - stream.avail_out);
    }
    return -1;
}
