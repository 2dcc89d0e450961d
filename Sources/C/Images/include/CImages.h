// A wrapper around libvips for the image handler, because Swift cannot call libvips' variadic functions. All functions are
// thread-safe. The caller has to free only the bytes of an `images_output`.

#ifndef CIMAGES_H
#define CIMAGES_H

#include <stdbool.h>
#include <stddef.h>

typedef enum {
    IMAGES_OK = 0,
    // No allowed loader recognizes the format.
    IMAGES_UNSUPPORTED = 1,
    // The format was recognized, but the data is corrupt.
    IMAGES_DAMAGED = 2,
    // `is_cancelled` returned true.
    IMAGES_CANCELLED = 3,
    // libvips could not be started, or ran out of memory.
    IMAGES_FAILED = 4,
} images_status;

typedef enum {
    IMAGES_JPEG = 0,
    IMAGES_PNG = 1,
    IMAGES_WEBP = 2,
} images_format;

enum { IMAGES_MESSAGE_BYTES = 256 };

// Image properties that are read from the header, without decoding any pixels.
typedef struct {
    // The stored size, before `orientation` is applied.
    int width;
    int height;
    // The EXIF orientation, from 1 to 8.
    int orientation;
} images_header;

typedef struct {
    // The size to scale to, after the orientation is applied. The caller is responsible for the aspect ratio.
    int width;
    int height;
    // The size of the centered crop. Equal to the scaled size for no cropping.
    int crop_width;
    int crop_height;
    images_format format;
    // From 1 to 100. Ignored for PNG.
    int quality;
    // Polled during rendering, on libvips' threads.
    bool (*is_cancelled)(void *context);
    void *context;
} images_order;

typedef struct {
    // Released with `images_release`.
    void *bytes;
    size_t length;
    int width;
    int height;
} images_output;

// Loads and initializes libvips, with only the JPEG, PNG, WebP and GIF loaders enabled. Later calls are cheap.
images_status images_start(char message[IMAGES_MESSAGE_BYTES]);

images_status images_probe(
    const void *bytes, size_t length, images_header *header, char message[IMAGES_MESSAGE_BYTES]);

// Decodes, orients, converts to sRGB, scales, crops, and encodes without metadata. The caller must first check the image's size
// with `images_probe`. For JPEG output, transparent areas become white.
images_status images_render(
    const void *bytes, size_t length, const images_order *order, images_output *output,
    char message[IMAGES_MESSAGE_BYTES]);

void images_release(void *bytes);

#endif
