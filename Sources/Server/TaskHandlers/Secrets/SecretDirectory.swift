import ApusTaskExecution
import Foundation

/// A folder with a file for each secret, as orchestrators mount them, and the file `allow` (`SecretRules`).
///
/// Nothing of it is kept: each attempt reads what it needs. So a secret is changed by replacing its file. Symbolic links are
/// followed, since that is how orchestrators replace them.
public struct SecretDirectory: Sendable, Equatable {
    public let path: String

    public struct Invalid: Error, Hashable, CustomStringConvertible {
        public let description: String
    }

    /// Refuses a folder whose file `allow` cannot be read now, or has a mistake.
    public init(_ path: String) throws(Invalid) {
        self.path = path
        _ = try readRules()
    }

    func readRules() throws(Invalid) -> SecretRules {
        let file = "\(path)/\(SecretRules.fileName)"
        guard let text = try readText(of: SecretRules.fileName) else {
            throw Invalid(description: "\(file) not found; this file must list the allowed destinations of each secret")
        }
        do {
            return try SecretRules(text)
        } catch {
            throw Invalid(description: "\(file), \(error)")
        }
    }

    /// The secret without the line ends that editors put behind it; nil: there is no such file.
    func readSecret(_ name: String) throws(Invalid) -> String? {
        guard var scalars = try readText(of: name)?.unicodeScalars else { return nil }
        while scalars.last == "\n" || scalars.last == "\r" { scalars.removeLast() }
        guard !scalars.isEmpty else { throw Invalid(description: "\(path)/\(name) is empty") }
        return String(scalars)
    }

    private func readText(of name: String) throws(Invalid) -> String? {
        let file = "\(path)/\(name)"
        let bytes: [UInt8]
        do throws(HandlerError) {
            // A named pipe would hold up the thread for ever.
            let number = open(file, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
            if number < 0, errno == ENOENT { return nil }
            let descriptor = try Descriptor(number, "open", file)
            let size = try descriptor.regularFileSize(file)
            bytes = try descriptor.read(min(size, HandlerLimits.secretBytes + 1), at: 0, file)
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
