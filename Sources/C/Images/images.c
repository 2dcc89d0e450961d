#include "CImages.h"

#include <dlfcn.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include "libvips.h"

// The libvips and GLib functions in use. They are loaded on first use, because libvips pulls in about a hundred other libraries,
// which the command-line tool and nodes without image tasks do not need.
#define FUNCTIONS(X) \
    X(g_free) X(g_log_set_handler) X(g_object_unref) X(g_signal_connect_data) X(g_strchomp) \
    X(vips_operation_get_flags) X(vips_operation_new) X(vips_area_unref) X(vips_array_double_newv) \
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
// The error message if libvips could not be started.
static char start_error[IMAGES_MESSAGE_BYTES];

// Fails if libvips is missing, or is older than 8.13 and so lacks the functions that block untrusted loaders.
static bool load_library(void) {
    void *library = dlopen("libvips.so.42", RTLD_NOW | RTLD_LOCAL);
    if (library == NULL) return false;
#define FIND(name) \
    if ((*(void **)&lib.name = dlsym(library, #name)) == NULL) return false;
    FUNCTIONS(FIND)
    return true;
}

// Discards the warnings that libvips and GLib would print about untrusted images. Real failures are returned as errors.
static void discard_log(const char *domain, int level, const char *text, void *context) {
    (void)domain, (void)level, (void)text, (void)context;
}

static void start_library(void) {
    if (!load_library()) {
        snprintf(
            start_error, sizeof start_error,
            "install libvips 8.13 or later (on Debian, the package libvips42), and restart the node: %s", dlerror());
        return;
    }
    if (lib.vips_init("apus") != 0) {
        snprintf(start_error, sizeof start_error, "it does not start");
        return;
    }
    lib.g_log_set_handler("VIPS", G_LOG_LEVEL_MASK, discard_log, NULL);
    // Allow only the loaders for web formats, which are widely fuzzed and well maintained.
    lib.vips_operation_block_set("VipsForeignLoad", true);
    lib.vips_operation_block_set("VipsForeignLoadJpeg", false);
    lib.vips_operation_block_set("VipsForeignLoadPng", false);
    lib.vips_operation_block_set("VipsForeignLoadWebp", false);
    lib.vips_operation_block_set("VipsForeignLoadNsgif", false);
    lib.vips_block_untrusted_set(true);
    // The caller processes several images in parallel, so each gets one thread. The operation cache is disabled.
    lib.vips_concurrency_set(1);
    lib.vips_cache_set_max(0);
    started = true;
}

images_status images_start(char message[IMAGES_MESSAGE_BYTES]) {
    pthread_once(&once, start_library);
    snprintf(message, IMAGES_MESSAGE_BYTES, "%s", start_error);
    return started ? IMAGES_OK : IMAGES_FAILED;
}

// Moves libvips' error text into `message`. The error buffer is process-wide, so if two images fail at once, one of them may get
// both texts.
static void take_error_message(char message[IMAGES_MESSAGE_BYTES]) {
    char *text = lib.vips_error_buffer_copy();
    snprintf(message, IMAGES_MESSAGE_BYTES, "%s", lib.g_strchomp(text));
    lib.g_free(text);
}

// Returns whether the loader exists and is not blocked. libvips' format detection also returns blocked loaders.
static bool is_loader_allowed(const char *loader) {
    VipsOperation *operation = loader != NULL ? lib.vips_operation_new(loader) : NULL;
    if (operation == NULL) return false;
    bool is_blocked = (lib.vips_operation_get_flags(operation) & VIPS_OPERATION_BLOCKED) != 0;
    lib.g_object_unref(operation);
    return !is_blocked;
}

static images_status probe(const void *bytes, size_t length, images_header *header, char message[]) {
    if (!is_loader_allowed(lib.vips_foreign_find_load_buffer(bytes, length))) {
        take_error_message(message);
        return IMAGES_UNSUPPORTED;
    }
    VipsImage *image = lib.vips_image_new_from_buffer(bytes, length, "", "access", VIPS_ACCESS_SEQUENTIAL, NULL);
    if (image == NULL) {
        take_error_message(message);
        return IMAGES_DAMAGED;
    }
    header->width = lib.vips_image_get_width(image);
    header->height = lib.vips_image_get_height(image);
    header->orientation = lib.vips_image_get_orientation(image);
    lib.g_object_unref(image);
    return IMAGES_OK;
}

images_status images_probe(
    const void *bytes, size_t length, images_header *header, char message[IMAGES_MESSAGE_BYTES]) {
    if (images_start(message) != IMAGES_OK) return IMAGES_FAILED;
    images_status status = probe(bytes, length, header, message);
    lib.vips_thread_shutdown();
    return status;
}

static void check_cancellation(VipsImage *image, void *progress, void *context) {
    (void)progress;
    const images_order *order = context;
    if (order->is_cancelled(order->context)) lib.vips_image_set_kill(image, true);
}

// Replaces *image by `next`, the result of an operation on it.
static void replace_image(VipsImage **image, VipsImage *next) {
    lib.g_object_unref(*image);
    *image = next;
}

static int encode(VipsImage *image, const images_order *order, images_output *output) {
    void **bytes = &output->bytes;
    size_t *length = &output->length;
    switch (order->format) {
    case IMAGES_JPEG:
        return lib.vips_jpegsave_buffer(
            image, bytes, length, "Q", order->quality, "strip", true, "optimize_coding", true, NULL);
    case IMAGES_PNG: return lib.vips_pngsave_buffer(image, bytes, length, "strip", true, NULL);
    case IMAGES_WEBP: return lib.vips_webpsave_buffer(image, bytes, length, "Q", order->quality, "strip", true, NULL);
    }
    lib.vips_error("apus", "unknown format");
    return -1;
}

// Crops *image, flattens its transparency for JPEG, and encodes it. Replaces *image with the intermediate results.
static int crop_and_encode(VipsImage **image, const images_order *order, images_output *output) {
    VipsImage *next;
    int width = lib.vips_image_get_width(*image), height = lib.vips_image_get_height(*image);
    if (order->crop_width < width || order->crop_height < height) {
        int left = (width - order->crop_width) / 2, top = (height - order->crop_height) / 2;
        if (lib.vips_extract_area(*image, &next, left, top, order->crop_width, order->crop_height, NULL) != 0) return -1;
        replace_image(image, next);
    }
    if (order->format == IMAGES_JPEG && lib.vips_image_hasalpha(*image)) {
        VipsArrayDouble *white = lib.vips_array_double_newv(1, 255.0);
        int failed = lib.vips_flatten(*image, &next, "background", white, NULL);
        lib.vips_area_unref((VipsArea *)white);
        if (failed != 0) return -1;
        replace_image(image, next);
    }
    output->width = lib.vips_image_get_width(*image);
    output->height = lib.vips_image_get_height(*image);
    lib.vips_image_set_progress(*image, true);
    lib.g_signal_connect_data(*image, "eval", (void (*)(void))check_cancellation, (void *)order, NULL, 0);
    return encode(*image, order, output);
}

// Returns whether the image has an ICC profile for its own color space. A mismatched profile is ignored, as in browsers.
static bool has_profile(const void *bytes, size_t length) {
    VipsImage *image = lib.vips_image_new_from_buffer(bytes, length, "", "access", VIPS_ACCESS_SEQUENTIAL, NULL);
    if (image == NULL) return false;
    const void *profile;
    size_t size;
    bool fits = false;
    if (lib.vips_image_get_typeof(image, VIPS_META_ICC_NAME) != 0
        && lib.vips_image_get_blob(image, VIPS_META_ICC_NAME, &profile, &size) == 0 && size >= 20) {
        // The profile's data color space (ICC.1, table 19).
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

// Removes the ICC profile and EXIF data, which the encoders' `strip` option keeps in some formats. The image is sRGB by now, so
// it needs no profile.
static int strip_metadata(VipsImage **image) {
    VipsImage *next;
    if (lib.vips_copy(*image, &next, NULL) != 0) return -1;
    lib.vips_image_remove(next, VIPS_META_ICC_NAME);
    lib.vips_image_remove(next, VIPS_META_EXIF_NAME);
    replace_image(image, next);
    return 0;
}

images_status images_render(
    const void *bytes, size_t length, const images_order *order, images_output *output,
    char message[IMAGES_MESSAGE_BYTES]) {
    memset(output, 0, sizeof *output);
    if (images_start(message) != IMAGES_OK) return IMAGES_FAILED;
    VipsImage *image = NULL;
    // Convert only images that have a profile, because the conversion would shift the colors of the others.
    const char *profile = has_profile(bytes, length) ? "srgb" : NULL;
    // The thumbnailer decodes a JPEG or WebP only at the resolution that it needs. It does not modify its input, so the cast is
    // safe.
    int failed = lib.vips_thumbnail_buffer(
        (void *)bytes, length, &image, order->width, "height", order->height, "size", VIPS_SIZE_FORCE,
        "option_string", "fail_on=error", profile != NULL ? "export_profile" : NULL, profile, NULL);
    if (failed == 0) failed = strip_metadata(&image);
    if (failed == 0) failed = crop_and_encode(&image, order, output);
    if (image != NULL) lib.g_object_unref(image);
    images_status status = IMAGES_OK;
    if (failed != 0) {
        status = order->is_cancelled(order->context) ? IMAGES_CANCELLED : IMAGES_DAMAGED;
        take_error_message(message);
    }
    lib.vips_thread_shutdown();
    return status;
}

void images_release(void *bytes) { lib.g_free(bytes); }
