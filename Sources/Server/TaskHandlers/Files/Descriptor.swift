import ApusEventLoop
import ApusTaskExecution
import Foundation

/// The descriptor of an open file or directory. It is closed when the last reference is released.
final class Descriptor: Sendable {
    let number: Int32

    /// Takes ownership of the file descriptor that a system call such as `open` returned. Throws if `number` is
    /// negative, which means that the call failed.
    ///
    /// Call this initializer immediately after the system call, while `errno` is still valid. `action` and
    /// `errorLocation` are used only in the error message.
    init(_ number: Int32, action: String, errorLocation: String) throws(HandlerError) {
        guard number >= 0 else { throw Self.errnoError(failedAction: action, errorLocation: errorLocation) }
        self.number = number
    }

    /// Closes the descriptor. Errors from `close` are ignored, because written data has already been synced.
    deinit { close(number) }

    /// Returns a handler error for the current `errno`. Errors such as a wrong path are permanent, and others, such as
    /// a full disk, are retryable.
    static func errnoError(failedAction action: String, errorLocation: String) -> HandlerError {
        let code = errno
        let isPermanent = [ENOENT, ENOTDIR, ELOOP, EISDIR, ENAMETOOLONG, EACCES, EPERM, ENXIO].contains(code)
        let hint =
            switch code {
            case ELOOP, ENOTDIR: " (symbolic links are not followed)"
            case ETXTBSY: " (it is still being written)"
            case EMFILE: " (\(OpenFileLimit.advice))"
            default: ""
            }
        return HandlerError(
            type: "file_error",
            message: "could not \(action) \(errorLocation): \(String(cString: strerror(code)))\(hint)",
            isRetryable: !isPermanent)
    }

    /// Opens the file or subdirectory `name` inside the directory that this descriptor refers to.
    func openChild(named name: String, flags: Int32, mode: mode_t, errorLocation: String) throws(HandlerError)
        -> Descriptor
    {
        try Descriptor(openat(number, name, flags, mode), action: "open", errorLocation: "\(errorLocation) (\(name))")
    }

    func regularFileSize(errorLocation: String) throws(HandlerError) -> Int {
        var status = stat()
        guard fstat(number, &status) == 0 else {
            throw Self.errnoError(failedAction: "stat", errorLocation: errorLocation)
        }
        guard status.st_mode & S_IFMT == S_IFREG else {
            throw HandlerError(
                type: "file_error", message: "\(errorLocation) is not a regular file", isRetryable: false)
        }
        return Int(status.st_size)
    }

    /// Reads `count` bytes at `offset`. Returns fewer only at the end of the file.
    func read(byteCount count: Int, atOffset offset: Int, errorLocation: String) throws(HandlerError) -> [UInt8] {
        var length = 0
        let bytes = [UInt8](unsafeUninitializedCapacity: count) { buffer, initialized in
            while length < count {
                let read = pread(number, buffer.baseAddress.map { $0 + length }, count - length, off_t(offset + length))
                if read < 0, errno == EINTR { continue }
                if read < 0 { length = -1 }
                if read <= 0 { break }
                length += read
            }
            initialized = max(length, 0)
        }
        guard length >= 0 else { throw Self.errnoError(failedAction: "read", errorLocation: errorLocation) }
        return bytes
    }

    /// Reads to the end of the file, and throws if that takes more than `limit` bytes. The file may have grown since
    /// the caller checked its size.
    func readToEnd(maxBytes limit: Int, errorLocation: String) throws(HandlerError) -> [UInt8] {
        var bytes: [UInt8] = []
        var chunk = [UInt8](repeating: 0, count: 1 << 18)
        while true {
            let count = chunk.withUnsafeMutableBytes { Foundation.read(number, $0.baseAddress, $0.count) }
            if count == 0 { return bytes }
            if count < 0 {
                if errno == EINTR { continue }
                throw Self.errnoError(failedAction: "read", errorLocation: errorLocation)
            }
            bytes += chunk[..<count]
            guard bytes.count <= limit else {
                throw HandlerError(
                    type: "too_large", message: "\(errorLocation) grew beyond \(limit) bytes", isRetryable: false)
            }
        }
    }

    func write(_ bytes: [UInt8], errorLocation: String) throws(HandlerError) {
        var remaining = bytes[...]
        while !remaining.isEmpty {
            let count = remaining.withUnsafeBytes { Foundation.write(number, $0.baseAddress, $0.count) }
            if count < 0 {
                if errno == EINTR { continue }
                throw Self.errnoError(failedAction: "write", errorLocation: errorLocation)
            }
            remaining = remaining.dropFirst(count)
        }
    }
}
