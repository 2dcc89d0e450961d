import ApusEventLoop
import ApusTaskExecution
import Foundation

/// The descriptor of an open file or directory. It is closed when the last reference is released.
final class Descriptor: Sendable {
    let number: Int32

    /// Takes ownership of the result of `open`, or throws if it is negative. Must be called immediately after `open`,
    /// while `errno` is valid.
    init(_ number: Int32, _ action: String, _ location: String) throws(HandlerError) {
        guard number >= 0 else { throw Self.errnoError(action, location) }
        self.number = number
    }

    /// Errors from `close` are ignored, because written data has already been synced.
    deinit { close(number) }

    /// Returns a handler error for the current `errno`. Errors such as a wrong path are permanent, and others, such as
    /// a full disk, are retryable.
    static func errnoError(_ action: String, _ location: String) -> HandlerError {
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
            type: "file_error", message: "could not \(action) \(location): \(String(cString: strerror(code)))\(hint)",
            isRetryable: !isPermanent)
    }

    /// Opens the entry `name` in this directory.
    func open(_ name: String, _ flags: Int32, mode: mode_t, _ location: String) throws(HandlerError) -> Descriptor {
        try Descriptor(openat(number, name, flags, mode), "open", "\(location) (\(name))")
    }

    func regularFileSize(_ location: String) throws(HandlerError) -> Int {
        var status = stat()
        guard fstat(number, &status) == 0 else { throw Self.errnoError("stat", location) }
        guard status.st_mode & S_IFMT == S_IFREG else {
            throw HandlerError(type: "file_error", message: "\(location) is not a regular file", isRetryable: false)
        }
        return Int(status.st_size)
    }

    /// Reads `count` bytes at `offset`. Returns fewer only at the end of the file.
    func read(_ count: Int, at offset: Int, _ location: String) throws(HandlerError) -> [UInt8] {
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
        guard length >= 0 else { throw Self.errnoError("read", location) }
        return bytes
    }

    /// Reads to the end of the file. Enforces `limit` again, because the file may have grown since its size was
    /// checked.
    func read(upTo limit: Int, _ location: String) throws(HandlerError) -> [UInt8] {
        var bytes: [UInt8] = []
        var chunk = [UInt8](repeating: 0, count: 1 << 18)
        while true {
            let count = chunk.withUnsafeMutableBytes { Foundation.read(number, $0.baseAddress, $0.count) }
            if count == 0 { return bytes }
            if count < 0 {
                if errno == EINTR { continue }
                throw Self.errnoError("read", location)
            }
            bytes += chunk[..<count]
            guard bytes.count <= limit else {
                throw HandlerError(
                    type: "too_large", message: "\(location) grew beyond \(limit) bytes", isRetryable: false)
            }
        }
    }

    func write(_ bytes: [UInt8], _ location: String) throws(HandlerError) {
        var remaining = bytes[...]
        while !remaining.isEmpty {
            let count = remaining.withUnsafeBytes { Foundation.write(number, $0.baseAddress, $0.count) }
            if count < 0 {
                if errno == EINTR { continue }
                throw Self.errnoError("write", location)
            }
            remaining = remaining.dropFirst(count)
        }
    }
}
