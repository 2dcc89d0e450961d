import ApusEventLoop
import ApusTaskExecution
import Foundation

/// The directory to which the file access of handlers is confined.
///
/// Names are relative paths separated by `/`. They are opened one component at a time from the directory's descriptor,
/// without following symbolic links. Neither `..`, an absolute path nor a planted link can therefore escape, even if
/// the tree changes concurrently. The directory itself is chosen by the operator, and may be a link.
struct WorkDirectory: Sendable {
    let path: String

    init(_ path: String) { self.path = path }

    /// Splits `name` into its components. Throws unless it is a safe relative path.
    static func validatedComponents(of name: String, _ location: String) throws(HandlerError) -> [String] {
        func invalidPathError(_ reason: String) -> HandlerError {
            .invalidPayload("\(location) is \"\(name)\": \(reason); expected a relative path inside the work directory")
        }
        if name.isEmpty { throw invalidPathError("the path is empty") }
        if name.utf8.first == UInt8(ascii: "/") { throw invalidPathError("the path is absolute") }
        let components = name.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        if components.count > HandlerLimits.pathComponents {
            throw invalidPathError("the path has more than \(HandlerLimits.pathComponents) components")
        }
        for component in components {
            if component.isEmpty || component == "." || component == ".." {
                throw invalidPathError("the component \"\(component)\" is not allowed")
            }
            if component.utf8.count > 255 || component.utf8.contains(0) {
                throw invalidPathError("a component is longer than 255 bytes or contains a NUL character")
            }
        }
        return components
    }

    /// Opens a regular file for reading.
    func open(_ name: String, at location: String) throws -> Descriptor {
        let components = try Self.validatedComponents(of: name, location)
        // The outbox contains the email of all queues, which an API token restricted by patterns must not be able to
        // read.
        guard components.count == 1 || components[0] != "outbox" else {
            throw HandlerError.invalidPayload(
                "\(location) is \"\(name)\": tasks are not allowed to read the email outbox directory")
        }
        let parent = try openParent(components, at: location, creating: false)
        // Without O_NONBLOCK, opening a named pipe would block until it has a writer.
        let flags = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC
        let file = try parent.open(components[components.count - 1], flags, mode: 0, location)
        _ = try file.regularFileSize(location)
        return file
    }

    /// Reads a whole regular file. Throws if it is larger than `limit` bytes.
    func read(_ name: String, at location: String, upTo limit: Int) throws -> [UInt8] {
        let file = try open(name, at: location)
        let size = try file.regularFileSize(location)
        guard size <= limit else {
            throw HandlerError(
                type: "too_large", message: "\(location) is \(size) bytes, which exceeds the limit of \(limit)",
                isRetryable: false)
        }
        return try file.read(upTo: limit, location)
    }

    /// Writes a file atomically and durably by renaming a temporary file, and creates missing parent directories. Each
    /// attempt has its own temporary file. An attempt that is killed leaves that file behind, under a name that starts
    /// with a dot.
    func write(_ bytes: [UInt8], to name: String, for attempt: TaskAttempt) throws {
        let components = try Self.validatedComponents(of: name, "the output file name")
        let parent = try openParent(components, at: name, creating: true)
        let final = components[components.count - 1]
        let temporary = ".\(attempt.id).\(attempt.token).\(attempt.node).tmp"
        do {
            let flags = O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC
            let file = try parent.open(temporary, flags, mode: 0o644, name)
            try file.write(bytes, name)
            guard fdatasync(file.number) == 0 else { throw Descriptor.errnoError("sync", name) }
            guard renameat(parent.number, temporary, parent.number, final) == 0 else {
                throw Descriptor.errnoError("rename", name)
            }
        } catch {
            // Ignore a cleanup failure, because the original error is the one to report.
            _ = unlinkat(parent.number, temporary, 0)
            throw error
        }
        // Without this sync, a power loss could undo the rename after the task was reported as completed.
        guard DurableFile.sync(openDirectory: parent.number) == 0 else {
            throw Descriptor.errnoError("sync the directory of", name)
        }
    }

    /// Appends `line` with a single write, so that lines from different processes never interleave.
    func append(_ line: [UInt8], to name: String, at location: String, upTo limit: Int) throws {
        let components = try Self.validatedComponents(of: name, location)
        let parent = try openParent(components, at: location, creating: true)
        let flags = O_WRONLY | O_CREAT | O_APPEND | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC
        let file = try parent.open(components[components.count - 1], flags, mode: 0o644, location)
        guard try file.regularFileSize(location) + line.count <= limit else {
            throw HandlerError(
                type: "too_large",
                message: "\(location): the file has reached the limit of \(limit) bytes; delete it or use another file",
                isRetryable: false)
        }
        let written = line.withUnsafeBytes { Foundation.write(file.number, $0.baseAddress, $0.count) }
        guard written == line.count else { throw Descriptor.errnoError("append to", location) }
    }

    /// Opens the directory that contains the last component.
    private func openParent(_ components: [String], at location: String, creating: Bool) throws -> Descriptor {
        let flags = O_RDONLY | O_DIRECTORY | O_CLOEXEC
        if creating, mkdir(path, 0o755) != 0, errno != EEXIST {
            throw Descriptor.errnoError("create the work directory for", location)
        }
        var directory = try Descriptor(Foundation.open(path, flags), "open the work directory for", location)
        for component in components.dropLast() {
            if creating, mkdirat(directory.number, component, 0o755) != 0, errno != EEXIST {
                throw Descriptor.errnoError("create the directory \(component) for", location)
            }
            directory = try directory.open(component, flags | O_NOFOLLOW, mode: 0, location)
        }
        return directory
    }
}
