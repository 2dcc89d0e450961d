import ApusPrimitives
import ApusTaskExecution
import Foundation

/// The `image` task type, which resizes or converts an image.
///
///     {"operation": "thumbnail", "input": {"base64": "..."}, "width": 128, "height": 128, "format": "jpeg"}
///
/// - `operation`: `thumbnail` only shrinks, `resize` can also enlarge, and `convert` keeps the size.
/// - `input`: A JPEG, PNG, WebP or the first frame of a GIF, given as `base64`, as a `file` in the work directory, or
///   as the `file_id` of a file stored in the cluster.
/// - `width`, `height`, `fit`: See `ImageGeometry`.
/// - `format`: `jpeg` (the default), `png` or `webp`.
/// - `quality`: 1 to 100. Defaults to 80.
/// - `output`: `file` (the default), `base64`, or `file_id`, which stores the image in the cluster for `file_ttl`
///   seconds (one day by default).
///
/// The image is rotated according to its EXIF orientation, converted to sRGB, stripped of metadata, and written to
/// `images/<task id>.<format>` in the work directory. Another attempt replaces the file with an identical one. The
/// result is `{"format", "width", "height", "bytes", "file"}`, with `base64` or `file_id` instead of `file` if
/// requested.
struct ImageHandler: TaskHandler {
    let taskType = "image"
    var memory = HandlerMemory()

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        let request = try await OffloadPool.shared.run { _ in try ImageRequest(try JSONParser.parse(attempt.payload)) }
        let image = try await loadAndResizeImage(request, attempt)
        return OrderedJSON.object([
            .init("format", .string(request.format.rawValue)),
            .init("width", .integer(Int64(image.size.width))),
            .init("height", .integer(Int64(image.size.height))),
            .init("bytes", .integer(Int64(image.bytes.count))),
            try await storeOutput(image.bytes, request, attempt),
        ]).bytes
    }

    private func loadAndResizeImage(_ request: ImageRequest, _ attempt: TaskAttempt) async throws -> ImageCodec.Encoded
    {
        let input: @Sendable () throws -> [UInt8]
        switch request.input {
        case .bytes(let bytes): input = { bytes }
        case .file(let name):
            input = {
                try WorkDirectory(attempt.workDirectory)
                    .readFile(name, errorLocation: "payload.input.file", maxBytes: HandlerLimits.inputFileBytes)
            }
        case .stored(let id):
            let file = try await attempt.requireCluster().fetchFile(id)
            input = { file.bytes }
        }
        return try await OffloadPool.shared.run { flag in
            let bytes = try input()
            return try memory.withReservation(ofBytes: try ImageCodec.estimatedBytes(toResize: bytes, request), flag) {
                try ImageCodec.resizeAndEncode(bytes, request, flag)
            }
        }
    }

    /// Stores the image at the requested destination, and returns the result field that refers to it.
    private func storeOutput(
        _ image: [UInt8], _ request: ImageRequest, _ attempt: TaskAttempt
    ) async throws -> OrderedJSON.Member {
        let name = "\(attempt.id).\(request.format.fileExtension)"
        switch request.destination {
        case .file:
            let path = "images/\(name)"
            try await OffloadPool.shared.run { _ in
                try WorkDirectory(attempt.workDirectory).write(image, to: path, for: attempt)
            }
            return .init("file", .string(path))
        case .stored:
            let file = StoredFile(image, contentType: "image/\(request.format.rawValue)", name: name)
            let id = try await attempt.requireCluster().storeFile(file, for: UInt64(request.fileTTLSeconds) * 1000)
            return .init("file_id", .string("\(id)"))
        case .base64:
            guard image.count <= HandlerLimits.inlineImageBytes else {
                throw HandlerError(
                    type: "too_large",
                    message:
                        "the output image is \(image.count) bytes, but an inline result is limited to "
                        + "\(HandlerLimits.inlineImageBytes); use \"output\": \"file\" or \"file_id\"",
                    isRetryable: false)
            }
            return .init("base64", .string(Data(image).base64EncodedString()))
        }
    }
}
