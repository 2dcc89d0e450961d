// See `apus_sha256`.
#define OPENSSL_SUPPRESS_DEPRECATED

#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/pem.h>
#include <openssl/sha.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

// The function `SHA256` of OpenSSL 3 looks up the algorithm in each call, which takes longer than hashing a small task.
static inline void apus_sha256(const void *bytes, size_t count, unsigned char *digest) {
#ifdef OPENSSL_NO_DEPRECATED_3_0
    SHA256(bytes, count, digest);
#else
    SHA256_CTX context;
    SHA256_Init(&context);
    SHA256_Update(&context, bytes, count);
    SHA256_Final(digest, &context);
#endif
}

// Wrappers for OpenSSL macros, which Swift cannot import. Each returns 1 on success.

// Applies the settings that all TLS contexts share, overriding the system's openssl.cnf.
static inline int apus_tls_prepare(SSL_CTX *context, int lowest_version, const char *groups) {
    SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_TICKET | SSL_OP_NO_COMPRESSION);
    SSL_CTX_clear_options(context, SSL_OP_ALLOW_NO_DHE_KEX);
    SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    return SSL_CTX_set_num_tickets(context, 0) && SSL_CTX_set_min_proto_version(context, lowest_version) &&
           SSL_CTX_set_max_proto_version(context, 0) && SSL_CTX_set1_groups_list(context, groups);
}

static inline int apus_tls_add_to_chain(SSL_CTX *context, X509 *certificate) {
    return (int)SSL_CTX_add1_chain_cert(context, certificate);
}

static inline int apus_tls_set_server_name(SSL *ssl, const char *name) {
    return (int)SSL_set_tlsext_host_name(ssl, name);
}
