import ApusCLibuv
import Glibc

/// A failed system call, with the attempted operation and the error code.
public struct SystemError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The attempted operation, including the path or address, such as `bind 127.0.0.1:80`.
    public let operation: String
    /// The `errno` value, or a libuv error code with its sign made positive.
    public let code: Int32
    /// Advice for the user. Empty if the error code is self-explanatory.
    public let advice: String

    public init(operation: String, code: Int32, advice: String = "") {
        self.operation = operation
        self.code = code
        self.advice = advice
    }

    /// Whether the error is ECONNREFUSED, which means that no process listens on the port.
    public var isConnectionRefused: Bool { code == ECONNREFUSED }

    /// The symbolic name of the error code, such as `EADDRINUSE`.
    public var name: String { Self.errorText(forCode: code, using: uv_err_name_r) }

    public var description: String {
        let reason = Self.errorText(forCode: code, using: uv_strerror_r)
        let hint = advice.isEmpty && code == EMFILE ? OpenFileLimit.advice : advice
        return "\(operation): \(reason) (\(name))" + (hint.isEmpty ? "" : "; \(hint)")
    }

    /// Formats an error code with `uv_err_name_r` or `uv_strerror_r`. The variants without `_r` leak memory for unknown
    /// codes.
    private static func errorText(
        forCode code: Int32,
        using libuvFormatter: (Int32, UnsafeMutablePointer<CChar>?, Int) -> UnsafeMutablePointer<CChar>?
    ) -> String {
        withUnsafeTemporaryAllocation(of: CChar.self, capacity: 128) { buffer in
            buffer.initialize(repeating: 0)
            _ = libuvFormatter(-code, buffer.baseAddress, buffer.count)
            let bytes = buffer.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }
            return String(decoding: bytes, as: UTF8.self)
        }
    }
}

/// Throws if a libuv function returned a negative result.
func throwIfUVError(_ result: Int32, operation: @autoclosure () -> String) throws(SystemError) {
    guard result < 0 else { return }
    throw SystemError(operation: operation(), code: -result)
}
