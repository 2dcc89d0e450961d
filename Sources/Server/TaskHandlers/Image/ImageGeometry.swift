/// Computes the output size of an image.
///
/// - `contain` (the default): The largest size that fits into the box and preserves the aspect ratio. Either the width
///   or the height may be omitted.
/// - `cover`: The smallest size that covers the box, cropped to the center.
/// - `fill`: Exactly the size of the box, ignoring the aspect ratio.
///
/// Unless `mayEnlarge` is true, a dimension that is smaller than requested stays unchanged.
struct ImageGeometry: Sendable {
    enum Fit: String, CaseIterable, Sendable {
        case contain
        case cover
        case fill
    }

    struct Size: Hashable, Sendable {
        var width: Int
        var height: Int

        var pixels: Int { width.multipliedReportingOverflow(by: height).overflow ? .max : width * height }
    }

    /// The size to scale the image to, and the size to crop it to afterwards.
    struct Plan: Hashable, Sendable {
        var scaled: Size
        var cropped: Size
    }

    var width: Int?
    var height: Int?
    var fit: Fit
    var mayEnlarge: Bool

    /// Returns the resize plan for an image whose upright size is `source`.
    func resizePlan(for source: Size) -> Plan {
        let widthRatio = width.map { Double($0) / Double(source.width) }
        let heightRatio = height.map { Double($0) / Double(source.height) }
        let ratios = [widthRatio, heightRatio].compactMap(\.self)
        let bound = mayEnlarge ? Double.infinity : 1

        func scaled(by ratio: Double) -> Size {
            func scaledLength(_ length: Int) -> Int { max(1, Int((Double(length) * min(ratio, bound)).rounded())) }
            return Size(width: scaledLength(source.width), height: scaledLength(source.height))
        }
        switch fit {
        case .contain:
            guard let ratio = ratios.min() else { return Plan(scaled: source, cropped: source) }
            let size = scaled(by: ratio)
            return Plan(scaled: size, cropped: size)
        case .cover:
            guard let ratio = ratios.max() else { return Plan(scaled: source, cropped: source) }
            let size = scaled(by: ratio)
            let kept = Size(
                width: min(size.width, width ?? size.width), height: min(size.height, height ?? size.height))
            return Plan(scaled: size, cropped: kept)
        case .fill:
            var size = Size(width: width ?? source.width, height: height ?? source.height)
            if !mayEnlarge {
                size = Size(width: min(size.width, source.width), height: min(size.height, source.height))
            }
            return Plan(scaled: size, cropped: size)
        }
    }
}
