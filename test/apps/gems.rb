# `ruby gems.rb FOLDER`: packs the gems of the Gemfile.lock here again as Debian has installed them.
require "bundler"
require "fileutils"
require "rubygems/package"
require "tmpdir"

store = File.expand_path(ARGV.fetch(0))
FileUtils.mkdir_p(store)
Bundler::LockfileParser.new(File.read("Gemfile.lock")).specs.each do |locked|
  spec = Gem::Specification.find_by_name(locked.name, locked.version)
  next if spec.default_gem?

  Dir.mktmpdir do |folder|
    if Dir.exist?(spec.full_gem_path)
      FileUtils.cp_r("#{spec.full_gem_path}/.", folder)
    else
      # Older packages have the libraries of all gems in one folder.
      FileUtils.mkdir_p("#{folder}/lib/rake")
      Dir.glob("{,rake/}#{spec.name}*", base: "/usr/lib/ruby/vendor_ruby").each do |path|
        FileUtils.cp_r("/usr/lib/ruby/vendor_ruby/#{path}", "#{folder}/lib/#{path}")
      end
    end
    # Compiled extensions go with the libraries, so that nothing is left to compile.
    FileUtils.cp_r("#{spec.extension_dir}/.", "#{folder}/lib") if Dir.exist?(spec.extension_dir)
    Dir.chdir(folder) do
      spec.extensions = spec.extra_rdoc_files = spec.test_files = []
      spec.executables = spec.executables.select { |name| File.file?("#{spec.bindir}/#{name}") }
      spec.files = Dir.glob("**/*").select { |path| File.file?(path) }
      FileUtils.mv(Gem::Package.build(spec, true), store)
    end
  end
end
