/// Edits the chunks of a WebP file (RFC 9649).
enum WebPFile {
    /// Returns the file without its EXIF, XMP and ICC chunks. libvips writes EXIF data into every WebP file regardless
    /// of its options, and some of that data may come from the camera.
    static func withoutMetadata(_ file: [UInt8]) -> [UInt8] {
        guard file.count >= 12, file.starts(with: "RIFF".utf8), file[8..<12].elementsEqual("WEBP".utf8) else {
            return file
        }
        var kept: [UInt8] = []
        var position = 12
        while position + 8 <= file.count {
            let name = String(decoding: file[position..<position + 4], as: UTF8.self)
            let length = (0..<4).reduce(0) { $0 | Int(file[position + 4 + $1]) << (8 * $1) }
            // Chunks are padded to an even length.
            let end = min(position + 8 + length + length % 2, file.count)
            if !["EXIF", "XMP ", "ICCP"].contains(name) {
                let start = kept.count
                kept += file[position..<end]
                // Clear the flags that announce the removed chunks.
                if name == "VP8X", end > position + 8 { kept[start + 8] &= ~0b10_1100 }
            }
            position = end
        }
        let length = kept.count + 4
        return Array("RIFF".utf8) + (0..<4).map { UInt8(truncatingIfNeeded: length >> (8 * $0)) }
            + Array("WEBP".utf8) + kept
    }
}
