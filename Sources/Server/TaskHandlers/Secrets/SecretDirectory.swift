import ApusTaskExecution
import Foundation

/// A directory that holds one file per secret, which is the layout that container orchestrators mount. The directory
/// also holds the file `allow`, which lists where each secret may be sent (see `SecretRules`).
///
/// Nothing is cached, so a secret is rotated by replacing its file. Symbolic links are followed, because orchestrators
/// use them to replace files.
public struct SecretDirectory: Sendable, Equatable {
    public let path: String

    public struct Invalid: Error, Hashable, CustomStringConvertible {
        public let description: String
    }

    /// Opens the secret directory at `path`. Throws if its `allow` file is unreadable or invalid.
    public init(_ path: String) throws(Invalid) {
        self.path = path
        _ = try readRules()
    }

    func readRules() throws(Invalid) -> SecretRules {
        let file = "\(path)/\(SecretRules.fileName)"
        guard let text = try readText(ofFileNamed: SecretRules.fileName) else {
            throw Invalid(description: "\(file) not found; this file must list the allowed destinations of each secret")
        }
        do {
            return try SecretRules(text)
        } catch {
            throw Invalid(description: "\(file), \(error)")
        }
    }

    /// Returns a secret without the trailing line breaks that editors add, or nil if its file does not exist.
    func readSecret(named name: String) throws(Invalid) -> String? {
        guard var scalars = try readText(ofFileNamed: name)?.unicodeScalars else { return nil }
        while scalars.last == "\n" || scalars.last == "\r" { scalars.removeLast() }
        guard !scalars.isEmpty else { throw Invalid(description: "\(path)/\(name) is empty") }
        return String(scalars)
    }

    private func readText(ofFileNamed name: String) throws(Invalid) -> String? {
        let file = "\(path)/\(name)"
        let bytes: [UInt8]
        do throws(HandlerError) {
            // Without O_NONBLOCK, opening a named pipe would block the thread indefinitely.
            let number = open(file, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
            if number < 0, errno == ENOENT { return nil }
            let descriptor = try Descriptor(number, action: "open", errorLocation: file)
            let size = try descriptor.regularFileSize(errorLocation: file)
            bytes = try descriptor.read(
                byteCount: min(size, HandlerLimits.secretBytes + 1), atOffset: 0, errorLocation: file)
        } catch {
            throw Invalid(description: error.message)
        }
        guard bytes.count <= HandlerLimits.secretBytes else {
            throw Invalid(description: "\(file) is larger than \(HandlerLimits.secretBytes) bytes")
        }
        guard !bytes.contains(0), let text = String(validating: bytes, as: UTF8.self) else {
            throw Invalid(description: "\(file) is not valid UTF-8 text")
        }
        return text
    }
}
