import ApusPrimitives
import ApusTaskExecution
import Foundation

/// The decoded payload of an `image` task. `ImageHandler` documents its fields.
struct ImageRequest: Sendable {
    enum Operation: String, CaseIterable, Sendable {
        case thumbnail
        case resize
        case convert
    }

    enum Format: String, CaseIterable, Sendable {
        case jpeg
        case png
        case webp

        var fileExtension: String { self == .jpeg ? "jpg" : rawValue }
    }

    enum Destination: String, CaseIterable, Sendable {
        case file
        case base64
        case stored = "file_id"
    }

    enum Input: Sendable {
        case bytes([UInt8])
        /// A path in the work directory.
        case file(String)
        /// A file stored in the cluster.
        case stored(TaskID)
    }

    var operation: Operation
    var input: Input
    var geometry: ImageGeometry
    var format: Format
    var quality: Int
    var destination: Destination
    /// How long the cluster keeps the output image, if the destination is `stored`.
    var fileTTLSeconds: Int

    init(_ payload: OrderedJSON) throws(HandlerError) {
        let fields = try Fields(
            payload, at: "payload",
            known: ["operation", "input", "width", "height", "fit", "format", "quality", "output", "file_ttl"])
        operation = try fields.requireValue("operation", try fields.enumValue("operation", Operation.self))
        input = try Self.parseInput(try fields.requireValue("input", fields.value("input")))
        format = try fields.enumValue("format", Format.self) ?? .jpeg
        quality = try fields.integer("quality", in: 1...100) ?? 80
        if fields.value("quality") != nil, format == .png {
            throw fields.fieldError("quality", "does not apply to PNG")
        }
        destination = try fields.enumValue("output", Destination.self) ?? .file
        fileTTLSeconds = try fields.integer("file_ttl", in: 1...Limits.horizonSeconds) ?? 86_400
        if fields.value("file_ttl") != nil, destination != .stored {
            throw fields.fieldError("file_ttl", "applies only to \"output\": \"file_id\"")
        }

        let width = try fields.integer("width", in: 1...HandlerLimits.outputSide)
        let height = try fields.integer("height", in: 1...HandlerLimits.outputSide)
        let fit = try fields.enumValue("fit", ImageGeometry.Fit.self)
        switch operation {
        case .convert:
            guard width == nil, height == nil, fit == nil else {
                throw fields.fieldError(
                    "operation",
                    "is \"convert\", which does not change the size; use \"resize\" with width, height and fit")
            }
        case .thumbnail, .resize:
            guard width != nil || height != nil else {
                throw fields.fieldError("width", "is required unless height is set")
            }
            guard fit ?? .contain == .contain || (width != nil && height != nil) else {
                throw fields.fieldError("fit", "requires both width and height when it is \"cover\" or \"fill\"")
            }
        }
        geometry = ImageGeometry(
            width: width, height: height, fit: fit ?? .contain, mayEnlarge: operation == .resize)
    }

    private static func parseInput(_ value: OrderedJSON) throws(HandlerError) -> Input {
        let fields = try Fields(value, at: "payload.input", known: ["base64", "file", "file_id"])
        switch (try fields.string("base64"), try fields.string("file"), try fields.fileID()) {
        case (let text?, nil, nil):
            guard let data = Data(base64Encoded: text), !data.isEmpty else {
                throw fields.fieldError(
                    "base64", "is empty or not valid base64 (RFC 4648, with padding and without line breaks)")
            }
            return .bytes(Array(data))
        case (nil, let name?, nil): return .file(name)
        case (nil, nil, let id?): return .stored(id)
        default:
            throw .invalidPayload("payload.input must have exactly one of \"base64\", \"file\" and \"file_id\"")
        }
    }
}
