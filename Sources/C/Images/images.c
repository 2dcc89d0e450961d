#include "CImages.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <vips/vips.h>

// What is used of libvips and GLib. They are loaded when the first image comes: they bring a hundred other libraries, which
// a node without images, or the command line, would load for nothing.
#define FUNCTIONS(X) \
    X(g_free) X(g_log_set_handler) X(g_object_unref) X(g_signal_connect_data) X(g_strchomp) X(g_strlcpy) \
    X(g_type_class_ref) X(g_type_class_unref) X(g_type_from_name) X(vips_area_unref) X(vips_array_double_newv) \
    X(vips_block_untrusted_set) X(vips_cache_set_max) X(vips_concurrency_set) X(vips_copy) X(vips_error) \
    X(vips_error_buffer_copy) X(vips_extract_area) X(vips_flatten) X(vips_foreign_find_load_buffer) \
    X(vips_image_get_blob) X(vips_image_get_height) X(vips_image_get_orientation) X(vips_image_get_typeof) \
    X(vips_image_get_width) X(vips_image_guess_interpretation) X(vips_image_hasalpha) \
    X(vips_image_new_from_buffer) X(vips_image_remove) X(vips_image_set_kill) X(vips_image_set_progress) \
    X(vips_init) X(vips_jpegsave_buffer) X(vips_operation_block_set) X(vips_pngsave_buffer) \
    X(vips_thread_shutdown) X(vips_thumbnail_buffer) X(vips_webpsave_buffer)

#define MEMBER(name) __typeof__(&(name)) name;
static struct { FUNCTIONS(MEMBER) } lib;

static pthread_once_t once = PTHREAD_ONCE_INIT;
static bool started = false;
// Why not.
static char reason[IMAGES_MESSAGE_BYTES];

static bool load(void) {
    void *library = dlopen("libvips.so.42", RTLD_NOW | RTLD_LOCAL);
    if (library == NULL) {
        snprintf(reason, sizeof reason, "%s (Debian has it in the package libvips42)", dlerror());
        return false;
    }
#define FIND(name) \
    if ((*(void **)&lib.name = dlsym(library, #name)) == NULL) { \
        snprintf(reason, sizeof reason, "%s", dlerror()); \
        return false; \
    }
    FUNCTIONS(FIND)
    return true;
}

// What libvips and GLib would print about a stranger's image: what matters comes back as an error.
static void discard(const char *domain, GLogLevelFlags level, const char *text, void *context) {
    (void)domain, (void)level, (void)text, (void)context;
}

static void start(void) {
    if (!load()) return;
    if (lib.vips_init("apus") != 0) {
        snprintf(reason, sizeof reason, "it does not start");
        return;
    }
    lib.g_log_set_handler("VIPS", G_LOG_LEVEL_MASK, discard, NULL);
    // Every loader is barred but those of formats that browsers show: few, fuzzed by many, maintained.
    lib.vips_operation_block_set("VipsForeignLoad", TRUE);
    lib.vips_operation_block_set("VipsForeignLoadJpeg", FALSE);
    lib.vips_operation_block_set("VipsForeignLoadPng", FALSE);
    lib.vips_operation_block_set("VipsForeignLoadWebp", FALSE);
    lib.vips_operation_block_set("VipsForeignLoadNsgif", FALSE);
    lib.vips_block_untrusted_set(TRUE);
    // The caller runs several images at a time; each takes one thread. Results of operations are not kept.
    lib.vips_concurrency_set(1);
    lib.vips_cache_set_max(0);
    started = true;
}

images_status images_start(char message[IMAGES_MESSAGE_BYTES]) {
    pthread_once(&once, start);
    snprintf(message, IMAGES_MESSAGE_BYTES, "%s", reason);
    return started ? IMAGES_OK : IMAGES_FAILED;
}

// Takes libvips' message. Its buffer is one for the whole process: when two images fail at once, one may get both
// texts.
static void take_message(char message[IMAGES_MESSAGE_BYTES]) {
    char *text = lib.vips_error_buffer_copy();
    lib.g_strlcpy(message, lib.g_strchomp(text), IMAGES_MESSAGE_BYTES);
    lib.g_free(text);
}

// libvips also finds loaders that are barred.
static bool may_use(const char *loader) {
    GType type = loader != NULL ? lib.g_type_from_name(loader) : 0;
    if (type == 0) return false;
    VipsOperationClass *operation = lib.g_type_class_ref(type);
    bool barred = (operation->flags & VIPS_OPERATION_BLOCKED) != 0;
    lib.g_type_class_unref(operation);
    return !barred;
}

static images_status probe(const void *bytes, size_t length, images_header *header, char message[]) {
    if (!may_use(lib.vips_foreign_find_load_buffer(bytes, length))) {
        take_message(message);
        return IMAGES_UNSUPPORTED;
    }
    VipsImage *image = lib.vips_image_new_from_buffer(bytes, length, "", "access", VIPS_ACCESS_SEQUENTIAL, NULL);
    if (image == NULL) {
        take_message(message);
        return IMAGES_DAMAGED;
    }
    header->width = lib.vips_image_get_width(image);
    header->height = lib.vips_image_get_height(image);
    header->orientation = lib.vips_image_get_orientation(image);
    lib.g_object_unref(image);
    return IMAGES_OK;
}

images_status images_probe(const void *bytes, size_t length, images_header *header, char message[]) {
    if (images_start(message) != IMAGES_OK) return IMAGES_FAILED;
    images_status status = probe(bytes, length, header, message);
    lib.vips_thread_shutdown();
    return status;
}

static void check_cancellation(VipsImage *image, VipsProgress *progress, void *context) {
    (void)progress;
    const images_order *order = context;
    if (order->is_cancelled(order->context)) lib.vips_image_set_kill(image, TRUE);
}

// Replaces *image by `next`, the result of an operation on it.
static void advance(VipsImage **image, VipsImage *next) {
    lib.g_object_unref(*image);
    *image = next;
}

static int encode(VipsImage *image, const images_order *order, images_output *output) {
    void **bytes = &output->bytes;
    size_t *length = &output->length;
    switch (order->format) {
    case IMAGES_JPEG:
        return lib.vips_jpegsave_buffer(
            image, bytes, length, "Q", order->quality, "strip", TRUE, "optimize_coding", TRUE, NULL);
    case IMAGES_PNG: return lib.vips_pngsave_buffer(image, bytes, length, "strip", TRUE, NULL);
    case IMAGES_WEBP: return lib.vips_webpsave_buffer(image, bytes, length, "Q", order->quality, "strip", TRUE, NULL);
    }
    lib.vips_error("apus", "unknown format");
    return -1;
}

// Scales and crops *image, which is replaced, then encodes it.
static int finish(VipsImage **image, const images_order *order, images_output *output) {
    VipsImage *next;
    int width = lib.vips_image_get_width(*image), height = lib.vips_image_get_height(*image);
    if (order->crop_width < width || order->crop_height < height) {
        int left = (width - order->crop_width) / 2, top = (height - order->crop_height) / 2;
        if (lib.vips_extract_area(*image, &next, left, top, order->crop_width, order->crop_height, NULL) != 0) return -1;
        advance(image, next);
    }
    if (order->format == IMAGES_JPEG && lib.vips_image_hasalpha(*image)) {
        VipsArrayDouble *white = lib.vips_array_double_newv(1, 255.0);
        int failed = lib.vips_flatten(*image, &next, "background", white, NULL);
        lib.vips_area_unref((VipsArea *)white);
        if (failed != 0) return -1;
        advance(image, next);
    }
    output->width = lib.vips_image_get_width(*image);
    output->height = lib.vips_image_get_height(*image);
    lib.vips_image_set_progress(*image, TRUE);
    lib.g_signal_connect_data(*image, "eval", G_CALLBACK(check_cancellation), (void *)order, NULL, 0);
    return encode(*image, order, output);
}

// Whether there is a colour profile for images of this kind: one for others is left out, as browsers do.
static bool has_profile(const void *bytes, size_t length) {
    VipsImage *image = lib.vips_image_new_from_buffer(bytes, length, "", "access", VIPS_ACCESS_SEQUENTIAL, NULL);
    if (image == NULL) return false;
    const void *profile;
    size_t size;
    bool fits = false;
    if (lib.vips_image_get_typeof(image, VIPS_META_ICC_NAME) != 0
        && lib.vips_image_get_blob(image, VIPS_META_ICC_NAME, &profile, &size) == 0 && size >= 20) {
        // The colour space of its data (ICC.1, table 19).
        const char *space = (const char *)profile + 16;
        switch (lib.vips_image_guess_interpretation(image)) {
        case VIPS_INTERPRETATION_B_W:
        case VIPS_INTERPRETATION_GREY16: fits = memcmp(space, "GRAY", 4) == 0; break;
        case VIPS_INTERPRETATION_CMYK: fits = memcmp(space, "CMYK", 4) == 0; break;
        default: fits = memcmp(space, "RGB ", 4) == 0;
        }
    }
    lib.g_object_unref(image);
    return fits;
}

// The savers' own stripping leaves profiles in some formats; all that remains is sRGB, which needs none.
static int strip(VipsImage **image) {
    VipsImage *next;
    if (lib.vips_copy(*image, &next, NULL) != 0) return -1;
    lib.vips_image_remove(next, VIPS_META_ICC_NAME);
    lib.vips_image_remove(next, VIPS_META_EXIF_NAME);
    advance(image, next);
    return 0;
}

images_status images_render(
    const void *bytes, size_t length, const images_order *order, images_output *output, char message[]) {
    memset(output, 0, sizeof *output);
    if (images_start(message) != IMAGES_OK) return IMAGES_FAILED;
    VipsImage *image = NULL;
    // The thumbnailer would also "convert" an image without a profile, and shift its colours.
    const char *profile = has_profile(bytes, length) ? "srgb" : NULL;
    // The thumbnailer decodes no more of a JPEG or WebP than the size needs. It takes its input without writing to it.
    int failed = lib.vips_thumbnail_buffer(
        (void *)bytes, length, &image, order->width, "height", order->height, "size", VIPS_SIZE_FORCE,
        "option_string", "fail_on=error", profile != NULL ? "export_profile" : NULL, profile, NULL);
    if (failed == 0) failed = strip(&image);
    if (failed == 0) failed = finish(&image, order, output);
    if (image != NULL) lib.g_object_unref(image);
    images_status status = IMAGES_OK;
    if (failed != 0) {
        status = order->is_cancelled(order->context) ? IMAGES_CANCELLED : IMAGES_DAMAGED;
        take_message(message);
    }
    lib.vips_thread_shutdown();
    return status;
}

void images_release(void *bytes) { lib.g_free(bytes); }
