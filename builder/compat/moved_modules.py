"""The released modules that have moved, in the format of steadlib/compat/former_paths.py."""

MOVED = """
builder -> builder: session=build_state
builder -> builder.execution: builddir deps environment environment_merge layering=environment_merge
    options orphan_reaper orphans=orphan_reaper process reporter
builder -> builder.outputs: archive bytecode compose=metadata examined_files manifest=metadata
    metadata relocatable=examined_files
builder -> builder.plan: checks context=folder hooks mock=render planfile=plan_toml plansh=plan_sh
    reading=table_reader render starter=template
builder -> builder.source: unpack
builder -> builder.steps: assemble buildcache check=check_command check_command isolate pin
    plan_sh_pipes plan_sh_steps plan_sources plan_steps recipe=plan_steps shellrecipe=plan_sh_steps
builder -> hart.config: keylines=toml_lines
builder.cli -> builder.cli: evidence=attestations load_built=package plan_image=plan
builder.conda.core -> builder.conda.core: server_defaults=habitat_defaults
builder.cross -> builder.execution.cross_compilation: binaries host
builder.cross -> builder.execution.cross_compilation.core: advice toolchain
builder.data -> builder.plan: first_content=initial_data links=data_links
builder.detect -> builder.detect: data_variables=writes program=compiled_program
    programs=shell_commands version_requirement=runtime_version
builder.detect -> builder.detect.docker_and_procfile: declared
builder.detect -> builder.detect.languages: go java native node page_server php python ruby rust
    static
builder.detect -> builder.detect.trial_run.core: health=conclusions
builder.detect -> hart.config: dotenv
builder.detect.configuration -> builder.detect.configuration: needs=backing_services
builder.detect.configuration -> builder.detect: compose=compose_file
builder.detect.configuration -> builder.detect.docker_and_procfile: yaml_text
builder.detect.configuration -> builder.detect.trial_run.core: fixed_addresses=conclusions
builder.detect.docker_and_procfile -> builder.detect: compose_file unread
builder.detect.image -> builder.detect.image: documented_mounts=generate
builder.detect.javascript -> builder.detect.languages: deno
builder.detect.monorepo -> builder.detect.monorepo: surroundings=workspace_search
builder.detect.observe -> builder.detect.trial_run: first_build inside layer start visitor
builder.detect.observe.core -> builder.detect.trial_run.core: conclusions port_trials
builder.detect.processes -> builder.detect.configuration: others=other_processes
builder.detect.repository -> builder.detect.monorepo: former_plan plan_location
    surroundings=workspace_search
builder.detect.runtime -> builder.detect: named=runtime_version requirement=runtime_version
builder.detect.trial_run -> builder.detect.trial_run: base_root=start
builder.evidence -> builder.outputs.attestations: advisory_list audit checksums host_files junit
    locate lock_graph locked=record record severity version_order=audit
builder.evidence -> builder.outputs.attestations.core: advisory component contents java lock_files
    provenance sbom sources summary
builder.execution -> builder.execution: short_tmpdir=process
builder.execution.cross -> builder.execution.cross_compilation: binaries host
builder.execution.cross.core -> builder.execution.cross_compilation.core: advice toolchain
builder.execution.host -> builder.execution.host_tools: development_files owners
    provided=host_packages tool_versions wanted=equivalents
builder.execution.sandbox -> builder.execution.sandbox: gate=launch of_build=build_sandbox
builder.execution.sandbox -> builder.steps: step_cache
builder.export -> builder.outputs.export: ar=deb container deb deb_control entries
    facts=manifest_fields host image layer_cache layout naming packages tarball
builder.host -> builder.execution.host_tools: development_files owners provided=host_packages
    tool_versions wanted=equivalents
builder.included -> builder.runtimes.included: provide versions
builder.native -> builder.runtimes.shared_libraries: bundle intermediate missing needed_c_library
    programs
builder.native -> steadlib.linux: elf
builder.observe -> builder.detect.trial_run: first_build inside layer start visitor
builder.observe -> builder.detect.trial_run.core: conclusions port_trials
builder.outputs.attestations -> builder.outputs.attestations: locked=record
builder.outputs.evidence -> builder.outputs.attestations: advisory_list audit checksums host_files
    junit locate lock_graph locked=record record severity
builder.outputs.evidence.core -> builder.outputs.attestations.core: advisory component contents java
    lock_files provenance sbom sources summary
builder.outputs.export -> builder.outputs.export: facts=manifest_fields
builder.packaged_python -> builder.runtimes.packaged_python: add c_library copy_interpreter patchelf
builder.plan -> builder.plan: first_content=initial_data mark=marker
builder.plan_test -> builder.plan_test: ports=run
builder.private -> builder.steps.secret_removal: public_copies=redact_copies public_part
    withdrawn=private_files
builder.runtimes.included -> builder.compat: pip
builder.runtimes.included -> builder.runtimes.included: database_updates=outdated
builder.runtimes.native -> builder.runtimes.shared_libraries: bundle intermediate missing
    needed_c_library programs
builder.runtimes.shared_libraries -> builder.runtimes.shared_libraries: scripts=check
builder.sandbox -> builder.execution.sandbox: bubblewrap devices gate=launch host isolation meter
    of_build=build_sandbox passed_variables refusals terminal usage view
builder.sandbox -> builder.steps: step_cache
builder.source.lock -> builder.source.lock_files: build_tools bun bundler cargo client composer deno
    go interpreter locked maven maven_wrapper=maven npm npm_installed=npm pnpm python
    requires_python=python yarn
builder.source.lock.python_formats -> builder.source.lock_files.python_formats: package poetry
    pylock requirements uv
builder.source.lock_files -> builder.source.lock_files: maven_wrapper=maven requires_python=python
builder.steps.private -> builder.steps.secret_removal: public_copies=redact_copies public_part
    withdrawn=private_files
builder.workspace -> builder.workspace: changes=run screen=run
builder.workspace -> builder.workspace.core: graph progress schedule task
"""
