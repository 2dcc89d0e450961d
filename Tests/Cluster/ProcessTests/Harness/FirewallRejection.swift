/// Builds a firewall's reply to a rejected packet: a reset for TCP, or ICMP "port unreachable" for UDP. A host sends
/// the same replies after the listening process has exited.
enum FirewallRejection {
    private static let ethernetBytes = 14

    /// Returns whether the frame holds an IPv4 packet. The firewall lets all other frames pass.
    static func isIPv4(_ frame: ArraySlice<UInt8>) -> Bool {
        let type = frame.startIndex + PacketSocket.headerBytes + 12
        return frame.count >= PacketSocket.headerBytes + ethernetBytes + 28 && frame[type] == 8 && frame[type + 1] == 0
    }

    /// Returns whether the frame holds a TCP segment.
    static func isTCP(_ frame: ArraySlice<UInt8>) -> Bool {
        isIPv4(frame) && frame[frame.startIndex + PacketSocket.headerBytes + ethernetBytes + 9] == 6
    }

    /// Returns the frame to send back to the sender, or nil to drop the packet silently.
    static func reply(to frame: ArraySlice<UInt8>) -> [UInt8]? {
        let bytes = Array(frame.dropFirst(PacketSocket.headerBytes))
        let packet = bytes[ethernetBytes...]
        let start = packet.startIndex
        let headerBytes = Int(packet[start] & 15) * 4
        let length = Int(readUInt16(packet, at: start + 2))
        guard length >= headerBytes + 8, packet.count >= length else { return nil }
        let (source, target) = (packet[start + 12..<start + 16], packet[start + 16..<start + 20])
        let body: [UInt8]
        var protocolNumber = packet[start + 9]
        switch protocolNumber {
        case 6:
            guard let reset = resetSegment(packet[start + headerBytes..<start + length], between: target + source)
            else {
                return nil
            }
            body = reset
        case 17:
            protocolNumber = 1
            body = insertingChecksum([3, 3, 0, 0, 0, 0, 0, 0] + packet[start..<start + headerBytes + 8], at: 2)
        default: return nil
        }
        let header = insertingChecksum(
            [0x45, 0] + bigEndianBytes(UInt16(20 + body.count)) + [0, 0, 0x40, 0, 64, protocolNumber, 0, 0] + target
                + source, at: 10)
        return [UInt8](repeating: 0, count: PacketSocket.headerBytes) + bytes[6..<12] + bytes[0..<6] + [8, 0] + header
            + body
    }

    private static func resetSegment(_ segment: ArraySlice<UInt8>, between addresses: ArraySlice<UInt8>) -> [UInt8]? {
        let start = segment.startIndex
        guard segment.count >= 20 else { return nil }
        let flags = segment[start + 13]
        guard flags & 4 == 0 else { return nil }
        let sequence = UInt32(readUInt16(segment, at: start + 4)) << 16 | UInt32(readUInt16(segment, at: start + 6))
        let sequenceLength = segment.count - Int(segment[start + 12] >> 4) * 4 + Int(flags >> 1 & 1) + Int(flags & 1)
        let ports = segment[start + 2..<start + 4] + segment[start..<start + 2]
        // If the segment has the ACK flag, its acknowledgment number becomes the sequence number of the reset.
        let numbers =
            flags & 16 != 0
            ? segment[start + 8..<start + 12] + [0, 0, 0, 0, 0x50, 4]
            : [0, 0, 0, 0] + bigEndianBytes(sequence &+ UInt32(sequenceLength)) + [0x50, 0x14]
        let body = Array(ports) + numbers + [0, 0, 0, 0, 0, 0]
        let pseudo = Array(addresses) + [0, 6] + bigEndianBytes(UInt16(body.count))
        return Array(insertingChecksum(pseudo + body, at: pseudo.count + 16).dropFirst(pseudo.count))
    }

    private static func readUInt16(_ bytes: ArraySlice<UInt8>, at index: Int) -> UInt16 {
        UInt16(bytes[index]) << 8 | UInt16(bytes[index + 1])
    }

    private static func bigEndianBytes<Number: FixedWidthInteger>(_ number: Number) -> [UInt8] {
        withUnsafeBytes(of: number.bigEndian) { Array($0) }
    }

    /// Returns `bytes` with their internet checksum (RFC 1071) written at `offset`, where the input must have two zero
    /// bytes.
    private static func insertingChecksum(_ bytes: [UInt8], at offset: Int) -> [UInt8] {
        var sum: UInt32 = 0
        for index in bytes.indices { sum += UInt32(bytes[index]) << (index.isMultiple(of: 2) ? 8 : 0) }
        while sum > 0xFFFF { sum = (sum >> 16) + (sum & 0xFFFF) }
        var bytes = bytes
        bytes.replaceSubrange(offset..<offset + 2, with: bigEndianBytes(~UInt16(sum)))
        return bytes
    }
}
