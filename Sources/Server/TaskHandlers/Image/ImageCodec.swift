import ApusCImages
import ApusTaskExecution

/// Processes images with libvips. This is the only file that imports the `CImages` target.
enum ImageCodec {
    struct Encoded: Sendable {
        var bytes: [UInt8]
        var size: ImageGeometry.Size
    }

    /// Decodes, orients, resizes and encodes an image. Blocks the calling thread.
    static func resizeAndEncode(
        _ bytes: [UInt8], _ request: ImageRequest, _ cancellation: CancellationFlag
    ) throws -> Encoded {
        let plan = try planResize(ofImage: bytes, for: request).plan
        try cancellation.throwIfCancelled()
        var output = images_output()
        var order = images_order()
        order.width = Int32(plan.scaled.width)
        order.height = Int32(plan.scaled.height)
        order.crop_width = Int32(plan.cropped.width)
        order.crop_height = Int32(plan.cropped.height)
        order.quality = Int32(request.quality)
        order.format =
            switch request.format {
            case .jpeg: IMAGES_JPEG
            case .png: IMAGES_PNG
            case .webp: IMAGES_WEBP
            }
        order.is_cancelled = { context in
            guard let context else { return false }
            return Unmanaged<CancellationFlag>.fromOpaque(context).takeUnretainedValue().isCancelled
        }
        // An unretained reference is safe, because the flag outlives the call and the C code does not store it.
        order.context = Unmanaged.passUnretained(cancellation).toOpaque()
        try withExtendedLifetime(cancellation) {
            try callLibvips { message in
                bytes.withUnsafeBytes { images_render($0.baseAddress, $0.count, &order, &output, message) }
            }
        }
        defer { images_release(output.bytes) }
        let encoded = Array(UnsafeRawBufferPointer(start: output.bytes, count: output.length))
        return Encoded(
            bytes: request.format == .webp ? WebPFile.withoutMetadata(encoded) : encoded,
            size: ImageGeometry.Size(width: Int(output.width), height: Int(output.height)))
    }

    /// Returns the approximate memory that `resizeAndEncode` needs if the image cannot be decoded in strips.
    static func estimatedBytes(toResize bytes: [UInt8], _ request: ImageRequest) throws -> Int {
        let (plan, inputPixels) = try planResize(ofImage: bytes, for: request)
        return (inputPixels + plan.scaled.pixels) * HandlerLimits.imageBytesPerPixel
    }

    /// Reads the input image's size from its header, and computes the output size. Throws if the input or the output
    /// would have too many pixels.
    private static func planResize(ofImage bytes: [UInt8], for request: ImageRequest) throws -> (
        plan: ImageGeometry.Plan, inputPixels: Int
    ) {
        var header = images_header()
        try callLibvips { message in
            bytes.withUnsafeBytes { images_probe($0.baseAddress, $0.count, &header, message) }
        }
        let stored = ImageGeometry.Size(width: Int(header.width), height: Int(header.height))
        guard stored.pixels <= HandlerLimits.inputPixels else {
            throw tooLargeError(
                sizeDescription: "the image is \(stored.width)x\(stored.height)", pixelLimit: HandlerLimits.inputPixels)
        }
        // EXIF orientations 5 to 8 swap the width and the height.
        let isOnItsSide = header.orientation >= 5
        let plan = request.geometry.resizePlan(
            for: isOnItsSide ? ImageGeometry.Size(width: stored.height, height: stored.width) : stored)
        let size = plan.scaled
        guard size.pixels <= HandlerLimits.outputPixels || request.operation == .convert else {
            throw tooLargeError(
                sizeDescription: "the output would be \(size.width)x\(size.height)",
                pixelLimit: HandlerLimits.outputPixels)
        }
        return (plan, stored.pixels)
    }

    private static func tooLargeError(sizeDescription: String, pixelLimit limit: Int) -> HandlerError {
        HandlerError(
            type: "too_large", message: "\(sizeDescription) pixels, which exceeds the limit of \(limit) pixels",
            isRetryable: false
        )
    }

    private static func callLibvips(withErrorMessageBuffer function: (UnsafeMutablePointer<CChar>) -> images_status)
        throws
    {
        var buffer = [CChar](repeating: 0, count: IMAGES_MESSAGE_BYTES)
        let status = buffer.withUnsafeMutableBufferPointer { buffer in
            // The buffer is never empty, so it has a base address. The fallback status only avoids a forced unwrap.
            buffer.baseAddress.map(function) ?? IMAGES_FAILED
        }
        let message = String(decoding: buffer.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        switch status {
        case IMAGES_OK: return
        case IMAGES_CANCELLED: throw CancellationError()
        case IMAGES_UNSUPPORTED:
            throw HandlerError(
                type: "unsupported_image", message: "the input is not a JPEG, PNG, WebP or GIF image",
                isRetryable: false)
        case IMAGES_DAMAGED:
            throw HandlerError(
                type: "invalid_image", message: "the image could not be converted: \(message)", isRetryable: false)
        default:
            throw HandlerError(type: "image_library", message: "libvips failed: \(message)", isRetryable: true)
        }
    }
}
