// Declares the part of the ABI of libvips.so.42 and GLib that images.c uses, so that the build needs neither library's headers.
// Tests/Scripts/test_c_libraries.py compiles this file after the real headers, where a wrong prototype or constant is an error.

#ifndef APUS_LIBVIPS_H
#define APUS_LIBVIPS_H

#include <stddef.h>

#ifdef VIPS_VIPS_H
#define LIBVIPS_CONSTANT(name, value) _Static_assert((name) == (value), #name)
#else
#define LIBVIPS_CONSTANT(name, value) enum { name = (value) }
#define VIPS_META_EXIF_NAME "exif-data"
#define VIPS_META_ICC_NAME "icc-profile-data"
#endif

LIBVIPS_CONSTANT(G_LOG_LEVEL_MASK, ~3);
LIBVIPS_CONSTANT(VIPS_ACCESS_SEQUENTIAL, 1);
LIBVIPS_CONSTANT(VIPS_INTERPRETATION_B_W, 1);
LIBVIPS_CONSTANT(VIPS_INTERPRETATION_CMYK, 15);
LIBVIPS_CONSTANT(VIPS_INTERPRETATION_GREY16, 26);
LIBVIPS_CONSTANT(VIPS_OPERATION_BLOCKED, 32);
LIBVIPS_CONSTANT(VIPS_SIZE_FORCE, 3);

typedef struct _GClosure GClosure;
typedef struct _VipsArea VipsArea;
typedef struct _VipsArrayDouble VipsArrayDouble;
typedef struct _VipsImage VipsImage;
typedef struct _VipsOperation VipsOperation;

// Enumerations are declared as their underlying types: `int` if a case is negative, and `unsigned` otherwise.

void g_free(void *memory);
unsigned g_log_set_handler(const char *domain, int levels, void (*log)(const char *, int, const char *, void *), void *context);
void g_object_unref(void *object);
unsigned long g_signal_connect_data(
    void *instance, const char *signal, void (*handler)(void), void *context, void (*destroy)(void *, GClosure *), unsigned flags);
char *g_strchomp(char *text);

int vips_init(const char *program);
void vips_block_untrusted_set(int is_blocked);
void vips_operation_block_set(const char *name, int is_blocked);
void vips_cache_set_max(int operations);
void vips_concurrency_set(int threads);
void vips_thread_shutdown(void);
void vips_error(const char *domain, const char *format, ...);
char *vips_error_buffer_copy(void);

VipsOperation *vips_operation_new(const char *name);
unsigned vips_operation_get_flags(VipsOperation *operation);
VipsArrayDouble *vips_array_double_newv(int count, ...);
void vips_area_unref(VipsArea *area);

const char *vips_foreign_find_load_buffer(const void *bytes, size_t length);
VipsImage *vips_image_new_from_buffer(const void *bytes, size_t length, const char *options, ...);
int vips_image_get_width(const VipsImage *image);
int vips_image_get_height(const VipsImage *image);
int vips_image_get_orientation(VipsImage *image);
size_t vips_image_get_typeof(const VipsImage *image, const char *name);
int vips_image_get_blob(const VipsImage *image, const char *name, const void **bytes, size_t *length);
int vips_image_guess_interpretation(const VipsImage *image);
int vips_image_hasalpha(VipsImage *image);
int vips_image_remove(VipsImage *image, const char *name);
void vips_image_set_kill(VipsImage *image, int is_killed);
void vips_image_set_progress(VipsImage *image, int is_reported);

int vips_copy(VipsImage *input, VipsImage **output, ...);
int vips_extract_area(VipsImage *input, VipsImage **output, int left, int top, int width, int height, ...);
int vips_flatten(VipsImage *input, VipsImage **output, ...);
int vips_thumbnail_buffer(void *bytes, size_t length, VipsImage **output, int width, ...);
int vips_jpegsave_buffer(VipsImage *input, void **bytes, size_t *length, ...);
int vips_pngsave_buffer(VipsImage *input, void **bytes, size_t *length, ...);
int vips_webpsave_buffer(VipsImage *input, void **bytes, size_t *length, ...);

#endif
