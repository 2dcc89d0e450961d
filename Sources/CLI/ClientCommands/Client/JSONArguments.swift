import ApusAPIModel
import ApusPrimitives
import ApusService
import Foundation

/// Reads a JSON argument: inline JSON, `@FILE`, or `-` for standard input. The value is not reformatted.
///
/// - Parameter subject: The name of the argument in error messages, such as `the payload`.
func readJSONArgument(_ text: String, describedAs subject: String) throws -> VerbatimJSON {
    if text == "-" { return VerbatimJSON(try TextFile.readJSON(at: "-")) }
    if text.hasPrefix("@") { return VerbatimJSON(try TextFile.readJSON(at: String(text.dropFirst()))) }
    do throws(JSONError) {
        return VerbatimJSON(try TextFile.validatedJSON(in: Array(text.utf8)))
    } catch {
        let hint =
            if text.hasPrefix("{") || text.hasPrefix("[") {
                "\(error.reason) at byte \(error.offset). Keys and strings need double quotes, and the whole argument "
                    + #"needs single quotes in a shell: '{"key": "value"}'"#
            } else if FileManager.default.fileExists(atPath: text) {
                "to read that file, write @\(text)"
            } else {
                #"a string needs double quotes inside the shell's quotes: '"hello"'"#
            }
        throw CommandFailure("\(subject) `\(truncateText(text, to: 100))` is not valid JSON; \(hint)")
    }
}

/// Removes trailing commas from inline JSON, which the `publish` and `subscriptions` commands accept for compatibility.
/// Returns the text unchanged if it is already valid or cannot be repaired.
func removingTrailingCommas(_ text: String) -> String {
    let bytes = Array(text.utf8)
    // Dropped: the syntax error, because `readJSONArgument` reports it if the text cannot be repaired.
    guard (try? TextFile.validatedJSON(in: bytes)) == nil else { return text }
    // Dropped: the decoding error, because `readJSONArgument` reports the syntax error of the unchanged text.
    guard let value = try? JSONDecoder().decode(JSONValue.self, from: Data(bytes)) else { return text }
    return String(decoding: JSONWriter.encodedBytes(of: value), as: UTF8.self)
}

/// A JSON object under construction. It keeps its fields in insertion order and omits nil values, so that the node
/// applies its defaults for them.
struct JSONFields: JSONWritable {
    private var fields: [(key: String, value: VerbatimJSON)] = []

    init() {}

    init<Value: JSONWritable>(_ name: String, _ value: Value?) { add(name, value) }

    /// The object, or nil if it has no fields.
    var nilIfEmpty: JSONFields? { fields.isEmpty ? nil : self }

    var bytes: [UInt8] { JSONWriter.encodedBytes(of: self) }

    mutating func add<Value: JSONWritable>(_ name: String, _ value: Value?) {
        if let value { fields.append((name, VerbatimJSON(JSONWriter.encodedBytes(of: value)))) }
    }

    func write(to json: inout JSONWriter) { json.writeObject(fields) }
}
