import ApusCBytes

/// The CRC-32C (Castagnoli) checksum: RFC 3720, appendix B.4, with the reflected polynomial 0x1EDC6F41. It detects
/// every burst error of up to 32 bits, including every single-bit flip.
package struct CRC32C {
    private var state: UInt32 = ~0

    package var value: UInt32 { ~state }

    package init() {}

    mutating func update(_ bytes: UnsafeRawBufferPointer) { state = apus_crc32c(state, bytes.baseAddress, bytes.count) }

    /// Adds an integer to the checksum, in network byte order.
    mutating func update(_ number: some FixedWidthInteger) {
        withUnsafeBytes(of: number.bigEndian) { update($0) }
    }

    package mutating func update(_ bytes: [UInt8]) { bytes.withUnsafeBytes { update($0) } }

    package static func checksum(of bytes: [UInt8]) -> UInt32 { bytes.withUnsafeBytes { checksum(of: $0) } }

    static func checksum(of bytes: UnsafeRawBufferPointer) -> UInt32 {
        var crc = CRC32C()
        crc.update(bytes)
        return crc.value
    }
}
